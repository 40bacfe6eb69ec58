#include "server_item.hpp"

#include <fmt/format.h>

#include <iterator>
#include <set>

#include "words.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::string_view item_version = "mcl-server1";
constexpr std::string_view epoch_version = "mcl-epoch1";
constexpr char self_prefix = '*';
constexpr char unconfirmed = '?';
constexpr char move_to = '>';
constexpr char at_floor = '@';

/// Whether `c` needs no escape in a list. A socket's path may have any character.
bool is_plain(char c) {
  return c > ' ' && c <= '~' && std::string_view("*?>@%,").find(c) == std::string_view::npos;
}

void append_escaped(std::string& text, std::string_view entry) {
  for (const char c : entry) {
    if (is_plain(c)) {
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
      if (!is_plain(text.front())) return std::nullopt;
      entry += text.front();
      text.remove_prefix(1);
      continue;
    }
    const auto code = number_in<unsigned char, 16>(text.substr(1, 2));
    if (text.size() < 3 || !code) return std::nullopt;
    const char c = static_cast<char>(*code);
    if (c == ',' || is_plain(c)) return std::nullopt;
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
  if (text.size() > 4 * ServerItem::max_list) return std::nullopt;
  StoredServerList list;
  std::set<std::string> known;
  for (;;) {
    const auto comma = text.find(',');
    std::string_view word = text.substr(0, comma);
    const bool is_self = word.starts_with(self_prefix);
    if (is_self) word.remove_prefix(1);
    const auto entry = unescaped(word);
    if (!entry || entry->empty() || (is_self && !list.self.empty())) return std::nullopt;
    if (!known.insert(*entry).second || known.size() > ServerItem::max_servers) return std::nullopt;
    if (is_self) list.self = *entry;
    list.text += *entry;
    if (comma == std::string_view::npos) break;
    list.text += ',';
    text.remove_prefix(comma + 1);
  }
  if (list.text.size() > ServerItem::max_list) return std::nullopt;
  return list;
}

/// Whether this can be the first part of a fencing token.
bool is_valid_fencing_epoch(const std::optional<std::uint64_t>& fencing_epoch) {
  return fencing_epoch && *fencing_epoch != 0 && *fencing_epoch <= ServerItem::max_fencing_epoch;
}

/// Reads `LIST@FLOOR` into the item. Only a confirmed item can be in a move.
bool parse_move(std::string_view text, ServerItem& item) {
  const auto at = text.find(at_floor);
  if (at == std::string_view::npos || !item.confirmed) return false;

  item.next = parse_list(text.substr(0, at));
  std::string_view digits = text.substr(at + 1);
  const auto floor = next_number(digits);
  if (!item.next || !is_valid_fencing_epoch(floor) || !digits.empty()) return false;
  item.floor = *floor;
  return true;
}

}  // namespace

std::string ServerItem::encode() const {
  std::string text =
      fmt::format("{} {:016x} {} {} {} ", item_version, id, fencing_epoch, max_lease.count(), made);
  if (!confirmed) text += unconfirmed;
  append_list(text, list);
  if (next) {
    text += move_to;
    append_list(text, *next);
    fmt::format_to(std::back_inserter(text), "{}{}", at_floor, floor);
  }
  return text;
}

std::optional<ServerItem> ServerItem::parse(std::string_view text) {
  if (next_word(text) != item_version) return {};
  ServerItem item;
  item.id = number_in<std::uint64_t, 16>(next_word(text)).value_or(0);
  if (item.id == 0) return {};

  const auto fencing_epoch = next_number(text);
  const auto lease = next_lease(text);
  const auto made = next_number(text);
  if (!is_valid_fencing_epoch(fencing_epoch) || !lease || !made || *made > latest_second) return {};
  item.fencing_epoch = *fencing_epoch;
  item.max_lease = *lease;
  item.made = static_cast<std::int64_t>(*made);

  std::string_view lists = next_word(text);
  if (!text.empty()) return {};
  item.confirmed = !lists.starts_with(unconfirmed);
  if (!item.confirmed) lists.remove_prefix(1);
  const auto arrow = lists.find(move_to);
  auto list = parse_list(lists.substr(0, arrow));
  if (!list) return {};
  item.list = *std::move(list);

  const bool is_moving = arrow != std::string_view::npos;
  if (is_moving && !parse_move(lists.substr(arrow + 1), item)) return {};
  return item;
}

std::string ServerItem::lists() const {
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
