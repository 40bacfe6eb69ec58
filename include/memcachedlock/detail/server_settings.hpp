// Reads the server settings that `doctor` needs and that Diagnosis, whose layout is fixed, lacks.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock {
class MemcachedClient;
struct ServerAddress;
}  // namespace memcachedlock

namespace memcachedlock::detail {

/// Returns whether `stats settings` reports "yes" for `name`, or false if the command fails.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool is_setting_on(const MemcachedClient& client,
                                                      const ServerAddress& address,
                                                      const char* name);

}  // namespace memcachedlock::detail
