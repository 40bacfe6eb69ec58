// The tests of `doctor` that write to a server, which diagnose() must not do in the default mode.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>

namespace memcachedlock {
class MemcachedClient;
struct ServerAddress;
}  // namespace memcachedlock

namespace memcachedlock::detail {

/// Stores and deletes temporary items of the sizes that locks need. Returns an error message if
/// that fails, and otherwise an empty string.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string find_storage_problem(const MemcachedClient& client,
                                                                    const ServerAddress& address);

/// Returns whether a temporary item that is stored at `first` appears at `second`. Stores nothing
/// unless both report the same process ID and start time. Throws Unavailable, ServerError.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool are_same_server(const MemcachedClient& client,
                                                        const ServerAddress& first,
                                                        const ServerAddress& second);

}  // namespace memcachedlock::detail
