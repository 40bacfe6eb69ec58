// Stores and recovers the readable name of a lock whose memcached key contains only its SHA-256.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Returns the suffix that follows HOST:PID:THREAD in each entry and names the lock: `/`, then
/// `key` or `scope^key`, percent-encoded. Returns "" if the item name already shows the key, or if
/// the suffix would exceed 400 bytes and bloat the record. Clients that do not know the suffix
/// treat it as part of THREAD and parse only the number before it.
[[nodiscard]] std::string name_suffix(std::string_view scope, const Key& key);

/// Extracts the lock's name from the suffix of `who` (an Entry::who). Returns "" if there is no
/// suffix, if the name does not map to `item`, or if it contains unprintable characters.
[[nodiscard]] std::string parse_key_name(std::string_view who, std::string_view prefix,
                                         std::string_view item);

/// Returns the locks that `text` may refer to, most likely first. `text` is either a key or a name
/// as list_locks() prints it: `scope^key`, where either part may be a digest. Throws InvalidKey.
[[nodiscard]] std::vector<Key> candidate_keys(std::string_view prefix, std::string_view scope,
                                              std::string_view text);

}  // namespace memcachedlock::detail
