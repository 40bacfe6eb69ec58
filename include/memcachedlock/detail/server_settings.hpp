// Finds the facts about a server that `doctor` needs and that Diagnosis, whose layout is fixed,
// lacks.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>

namespace memcachedlock {
class MemcachedClient;
struct ServerAddress;
}  // namespace memcachedlock

namespace memcachedlock::detail {

/// Returns whether `stats settings` reports "yes" for `name`, or false if the command fails.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool is_setting_on(const MemcachedClient& client,
                                                      const ServerAddress& address,
                                                      const char* name);

/// Stores and deletes temporary items of the sizes that locks need. Returns an error message if
/// that fails, and otherwise an empty string.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string find_storage_problem(const MemcachedClient& client,
                                                                    const ServerAddress& address);

}  // namespace memcachedlock::detail
