// The times that limit an acquire: its wait timeout, and the restart guard, which delays locks
// after a restart or flush of memcached until earlier leases have expired.
#pragma once

#include <algorithm>
#include <chrono>
#include <optional>

#include "../spec/lock_spec.hpp"
#include "memcachedlock/detail/wait_limit.hpp"

namespace memcachedlock::detail {

/// Returns the wait timeout of lock(), which is LockOptions::max_wait, or nullopt if it is
/// unlimited.
[[nodiscard]] inline std::optional<std::chrono::nanoseconds> max_wait_of(const LockSpec& spec) {
  return spec.options.max_wait.count() > 0 ? wait_limit(spec.options.max_wait) : std::nullopt;
}

/// See RestartTracker::guard_left(). For a majority lock, returns the maximum over its servers.
[[nodiscard]] inline std::chrono::milliseconds restart_guard_left(const RoutedLock& lock) {
  const LockOptions& options = lock->options;
  if (!lock->is_majority())
    return lock.server().restart_tracker().guard_left(options.restart_guard, options.timeout);
  std::chrono::milliseconds longest{0};
  for (Server* const server : lock->replica_servers())
    longest = std::max(longest,
                       server->restart_tracker().guard_left(RestartGuard::strict, options.timeout));
  return longest;
}

}  // namespace memcachedlock::detail
