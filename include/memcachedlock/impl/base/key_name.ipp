#include "key_name.hpp"

#include <cstddef>
#include <optional>
#include <utility>

#include "memcachedlock/detail/visible.hpp"
#include "owner_and_note.hpp"
#include "text.hpp"

namespace memcachedlock::detail {

namespace {

constexpr char scope_separator = '^';  // Separates scope and key, in item names and in suffixes.

/// Returns whether the memcached key `item` ends with the literal scope and key rather than their
/// SHA-256 digests.
bool item_shows_literal_key(const std::string& item, std::string_view scope,
                            std::string_view text) {
  if (!item.ends_with(text)) return false;
  const std::string_view text_before_key(item.data(), item.size() - text.size());
  return scope.empty() || text_before_key.substr(0, text_before_key.size() - 1).ends_with(scope);
}

/// Parses `key` or `scope^key` into a Key. Returns nullopt if either side of the `^` is empty.
std::optional<Key> parse_scoped_key(std::string_view prefix, std::string_view name) {
  const auto separator_position = name.find(scope_separator);
  if (separator_position == std::string_view::npos) return Key(prefix, {}, name);
  if (separator_position == 0 || separator_position + 1 == name.size()) return std::nullopt;
  return Key(prefix, name.substr(0, separator_position), name.substr(separator_position + 1));
}

}  // namespace

std::string lock_name_suffix(std::string_view scope, const Key& key) {
  constexpr std::size_t max_suffix_size = 400;
  const std::string& text = key.given();
  if (item_shows_literal_key(key.item(), scope, text) ||
      scope.size() + text.size() > max_suffix_size)
    return {};
  std::string suffix = "/";
  if (!scope.empty()) suffix += percent_encoded(scope) + scope_separator;
  suffix += percent_encoded(text);
  return suffix.size() <= max_suffix_size ? suffix : std::string();
}

std::string parse_key_name(std::string_view holder_label, std::string_view prefix,
                           std::string_view item) {
  const std::string_view suffix =
      without_note(holder_label).substr(label_suffix_offset(holder_label));
  if (suffix.empty()) return {};
  std::string name = percent_decoded(suffix.substr(1));
  if (name.empty() || escape_invisible(name) != name) return {};
  const auto key = parse_scoped_key(prefix, name);
  return key && key->item() == item ? std::move(name) : std::string();
}

std::vector<Key> candidate_keys(std::string_view prefix, std::string_view scope,
                                std::string_view text) {
  std::vector<Key> candidates{Key(prefix, scope, text)};
  const auto add_candidate = [&](std::optional<Key> key) {
    if (key && key->item() != candidates.front().item()) candidates.push_back(*std::move(key));
  };
  const auto separator_position = text.find(scope_separator);
  if (separator_position != std::string_view::npos) {
    add_candidate(parse_scoped_key(prefix, text));
    if (is_digest(text.substr(0, separator_position)) ||
        is_digest(text.substr(separator_position + 1))) {
      add_candidate(key_from_item(prefix, std::string(prefix).append(text)));
    }
  } else if (is_digest(text)) {
    // `text` may already be the SHA-256 digest of a key. Key's constructor has then hashed it a
    // second time, so also try the memcached key that has `text` in place of that second digest.
    const std::string& item = candidates.front().item();
    add_candidate(key_from_item(prefix, item.substr(0, item.size() - text.size()).append(text)));
  }
  return candidates;
}

}  // namespace memcachedlock::detail
