#include "server_metadata.hpp"

#include <fmt/format.h>

#include <iterator>
#include <set>

#include "words.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::string_view metadata_version = "mcl-server1";
constexpr std::string_view epoch_version = "mcl-epoch1";
constexpr char self_prefix = '*';
constexpr char unconfirmed = '?';
constexpr char next_list_separator = '>';
constexpr char floor_separator = '@';

/// Returns whether `c` can appear unescaped in a list. Escaping is needed because a socket path may
/// contain any character.
bool may_appear_unescaped(char c) {
  return c > ' ' && c <= '~' && std::string_view("*?>@%,").find(c) == std::string_view::npos;
}

void append_escaped(std::string& text, std::string_view entry) {
  for (const char c : entry) {
    if (may_appear_unescaped(c)) {
      text += c;
    } else {
      fmt::format_to(std::back_inserter(text), "%{:02x}", static_cast<unsigned char>(c));
    }
  }
}

std::optional<std::string> unescaped(std::string_view text) {
  std::string entry;
  while (!text.empty()) {
    if (text.front() != '%') {
      if (!may_appear_unescaped(text.front())) return std::nullopt;
      entry += text.front();
      text.remove_prefix(1);
      continue;
    }
    const auto code = parse_number<unsigned char, 16>(text.substr(1, 2));
    if (text.size() < 3 || !code) return std::nullopt;
    const char c = static_cast<char>(*code);
    if (c == ',' || may_appear_unescaped(c)) return std::nullopt;
    entry += c;
    text.remove_prefix(3);
  }
  return entry;
}

void append_list(std::string& text, const StoredServerList& list) {
  std::string_view rest = list.text;
  for (;;) {
    const auto comma = rest.find(',');
    const std::string_view entry = rest.substr(0, comma);
    if (entry == list.self) text += self_prefix;
    append_escaped(text, entry);
    if (comma == std::string_view::npos) return;
    text += ',';
    rest.remove_prefix(comma + 1);
  }
}

std::optional<StoredServerList> parse_list(std::string_view text) {
  if (text.size() > 4 * ServerMetadata::max_list) return std::nullopt;
  StoredServerList list;
  std::set<std::string> seen_servers;
  for (;;) {
    const auto comma = text.find(',');
    std::string_view word = text.substr(0, comma);
    const bool is_self = word.starts_with(self_prefix);
    if (is_self) word.remove_prefix(1);
    const auto entry = unescaped(word);
    if (!entry || entry->empty() || (is_self && !list.self.empty())) return std::nullopt;
    if (!seen_servers.insert(*entry).second || seen_servers.size() > ServerMetadata::max_servers)
      return std::nullopt;
    if (is_self) list.self = *entry;
    list.text += *entry;
    if (comma == std::string_view::npos) break;
    list.text += ',';
    text.remove_prefix(comma + 1);
  }
  if (list.text.size() > ServerMetadata::max_list) return std::nullopt;
  return list;
}

/// Returns whether the value is present and in range for FencingToken::epoch.
bool is_valid_fencing_epoch(const std::optional<std::uint64_t>& fencing_epoch) {
  return fencing_epoch && *fencing_epoch != 0 &&
         *fencing_epoch <= ServerMetadata::max_fencing_epoch;
}

/// Parses the part of the metadata that describes a server list change: the new list, `@`, and the
/// minimum fencing epoch. Returns false if the text is malformed or the metadata is unconfirmed.
bool parse_server_list_change(std::string_view text, ServerMetadata& metadata) {
  const auto separator = text.find(floor_separator);
  if (separator == std::string_view::npos || !metadata.confirmed) return false;

  metadata.next = parse_list(text.substr(0, separator));
  std::string_view digits = text.substr(separator + 1);
  const auto floor = next_number(digits);
  if (!metadata.next || !is_valid_fencing_epoch(floor) || !digits.empty()) return false;
  metadata.floor = *floor;
  return true;
}

}  // namespace

std::string ServerMetadata::encode() const {
  std::string text = fmt::format("{} {:016x} {} {} {} ", metadata_version, id, fencing_epoch,
                                 max_lease.count(), created_at);
  if (!confirmed) text += unconfirmed;
  append_list(text, list);
  if (next) {
    text += next_list_separator;
    append_list(text, *next);
    fmt::format_to(std::back_inserter(text), "{}{}", floor_separator, floor);
  }
  return text;
}

std::optional<ServerMetadata> ServerMetadata::parse(std::string_view text) {
  if (next_word(text) != metadata_version) return {};
  ServerMetadata metadata;
  metadata.id = parse_number<std::uint64_t, 16>(next_word(text)).value_or(0);
  if (metadata.id == 0) return {};

  const auto fencing_epoch = next_number(text);
  const auto lease = next_lease(text);
  const auto created_at = next_number(text);
  if (!is_valid_fencing_epoch(fencing_epoch) || !lease || !created_at ||
      *created_at > max_unix_seconds)
    return {};
  metadata.fencing_epoch = *fencing_epoch;
  metadata.max_lease = *lease;
  metadata.created_at = static_cast<std::int64_t>(*created_at);

  std::string_view lists = next_word(text);
  if (!text.empty()) return {};
  metadata.confirmed = !lists.starts_with(unconfirmed);
  if (!metadata.confirmed) lists.remove_prefix(1);
  const auto arrow = lists.find(next_list_separator);
  auto list = parse_list(lists.substr(0, arrow));
  if (!list) return {};
  metadata.list = *std::move(list);

  const bool is_moving = arrow != std::string_view::npos;
  if (is_moving && !parse_server_list_change(lists.substr(arrow + 1), metadata)) return {};
  return metadata;
}

std::string ServerMetadata::lists() const {
  return next ? fmt::format("{} > {}", list.text, next->text) : list.text;
}

std::string LegacyEpochItem::encode() const {
  return fmt::format("{} {} {}", epoch_version, fencing_epoch, max_lease.count());
}

std::optional<LegacyEpochItem> LegacyEpochItem::parse(std::string_view text) {
  if (next_word(text) != epoch_version) return {};
  const auto fencing_epoch = next_number(text);
  const auto lease = next_lease(text);
  if (!is_valid_fencing_epoch(fencing_epoch) || !lease || !text.empty()) return {};
  return LegacyEpochItem{*fencing_epoch, *lease};
}

}  // namespace memcachedlock::detail
