// The names of locks whose items in memcached have only a SHA-256 of them.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// The suffix by which a record names its key, behind HOST:PID:THREAD in each entry: `/`, then
/// `key` or `scope^key`, percent-encoded. Empty if the item's own name shows the key. Also empty
/// for a name of more than 400 bytes, because the record would get too large. Programs that don't
/// know the suffix take it for a part of THREAD, whose number ends before it.
[[nodiscard]] std::string name_suffix(std::string_view scope, const Key& key);

/// Returns the name in the suffix of `who`, which is Entry::who. Empty if there is none, if the
/// name does not belong to `item`, or if it has characters that people can't see or type.
[[nodiscard]] std::string parse_key_name(std::string_view who, std::string_view prefix,
                                         std::string_view item);

/// The locks that `text` may mean, the likeliest first. `text` is a key, or a name as list_locks()
/// shows it: `scope^key`, or with a digest in place of either. Throws InvalidKey.
[[nodiscard]] std::vector<Key> candidate_keys(std::string_view prefix, std::string_view scope,
                                              std::string_view text);

}  // namespace memcachedlock::detail
