// Stores and recovers the readable name of a lock whose memcached key contains only its SHA-256.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Returns the suffix that stores a lock's readable name in the HOST:PID:THREAD label of a holder
/// or waiter. It is `/key` or `/scope^key`, with both parts percent-encoded. Returns "" if the
/// memcached key already shows the name, or if the suffix would exceed 400 bytes and bloat the
/// record.
[[nodiscard]] std::string lock_name_suffix(std::string_view scope, const Key& key);

/// Returns the lock name that lock_name_suffix() stored in the label of a holder or waiter. Returns
/// "" if the label has no suffix, or if the name contains unprintable characters or does not map to
/// the memcached key `item`.
[[nodiscard]] std::string parse_key_name(std::string_view holder_label, std::string_view prefix,
                                         std::string_view item);

/// Returns the locks that `text` may refer to, most likely first. `text` is either a key or a name
/// as list_locks() prints it: `scope^key`, where either part may be a digest. Throws InvalidKey.
[[nodiscard]] std::vector<Key> candidate_keys(std::string_view prefix, std::string_view scope,
                                              std::string_view text);

}  // namespace memcachedlock::detail
