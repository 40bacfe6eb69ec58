// The test of `doctor` that writes to a server, which diagnose() must not do in the default mode.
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

}  // namespace memcachedlock::detail
