// Wait timeouts, and the errors for an acquire that is not allowed to wait or has waited too long.
// The restart guard delays locks after a restart or flush of memcached until earlier leases have
// expired.
#pragma once

#include <chrono>
#include <optional>

#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Returns the wait timeout of lock(), which is LockOptions::max_wait, or nullopt if it is
/// unlimited.
[[nodiscard]] std::optional<std::chrono::nanoseconds> max_wait_of(const LockSpec& spec);

/// Returns how much longer the restart guard blocks this lock. For a majority lock, returns the
/// maximum over its servers. The restart pause is not included. Uses cached server metadata and
/// sends no request.
[[nodiscard]] std::chrono::milliseconds restart_guard_left(const RoutedLock& lock);

/// Throws WouldDeadlock. Used when a callback in one of the library's background threads would have
/// to wait for a lock, which would block that shared thread.
[[noreturn]] void throw_would_deadlock(const RoutedLock& lock);
/// Throws RestartGuardTimeout if the restart guard is known to block the lock.
void throw_if_blocked_by_restart_guard(const RoutedLock& lock);
/// Reports that the wait timeout has passed. Throws RestartGuardTimeout if the restart guard is
/// blocking the lock, and TimedOut otherwise.
[[noreturn]] void throw_timed_out(const RoutedLock& lock);
[[noreturn]] void throw_overloaded(const RoutedLock& lock);
[[noreturn]] void throw_cancelled(const RoutedLock& lock);

}  // namespace memcachedlock::detail
