// Tells `doctor` and `top` how long a server's restart guard will refuse locks.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>

namespace memcachedlock {
class MemcachedClient;
struct ServerAddress;
}  // namespace memcachedlock

namespace memcachedlock::detail {

/// Neither time includes the restart pause.
struct RestartGuardLeft {
  /// The wait of a new client with the default RestartGuard and the caller's `restart_window`.
  std::chrono::milliseconds for_new_clients{0};
  /// The longest wait of any client that has used the server since its restart.
  std::chrono::milliseconds at_most{0};
};

/// Writes nothing to the server. Throws Unavailable, ServerError.
[[nodiscard]] MEMCACHEDLOCK_EXPORT RestartGuardLeft
read_restart_guard_left(const MemcachedClient& client, const ServerAddress& address);

}  // namespace memcachedlock::detail
