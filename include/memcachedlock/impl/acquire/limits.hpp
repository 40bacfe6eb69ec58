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

/// Returns how much longer the restart guard blocks this lock. For a majority lock, returns the
/// maximum over its servers. The restart pause is not included. Uses cached server metadata and
/// sends no request.
[[nodiscard]] inline std::chrono::milliseconds restart_guard_left(const RoutedLock& lock) {
  const auto guard_time_left_at =
      [now = Clock::now()](const RoutedLock& routed_lock) -> std::chrono::milliseconds {
    RestartTracker& tracker = routed_lock.server().restart_tracker();
    if (!tracker.has_seen_metadata()) return {};
    const Admission admission =
        tracker.decide(routed_lock->options.restart_guard, routed_lock->options.timeout, now);
    if (admission.is_admitted || admission.is_restart_pause) return {};
    return std::chrono::ceil<std::chrono::milliseconds>(admission.retry_at - now);
  };
  if (!lock->is_majority()) return guard_time_left_at(lock);
  std::chrono::milliseconds longest_time_left{0};
  for (std::size_t rank = 0; rank < max_replicas; ++rank)
    longest_time_left =
        std::max(longest_time_left,
                 guard_time_left_at(RoutedLock(lock->replica(rank, RestartGuard::strict))));
  return longest_time_left;
}

}  // namespace memcachedlock::detail
