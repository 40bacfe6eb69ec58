// Wait timeouts, and the errors for an acquire that is not allowed to wait or has waited too long.
#pragma once

#include <chrono>
#include <optional>

#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Returns the wait timeout of lock(), which is LockOptions::max_wait, or nullopt if it is
/// unlimited.
[[nodiscard]] std::optional<std::chrono::nanoseconds> max_wait_of(const LockSpec& spec);

/// Returns how much longer the restart guard blocks this lock, based on cached server metadata (no
/// request is sent). For a majority lock, returns the maximum over its servers. The restart pause
/// is not included.
[[nodiscard]] std::chrono::milliseconds restart_guard_left(const RoutedLock& lock);

/// Throws WouldDeadlock, for a callback that tried to wait without a timeout.
[[noreturn]] void raise_would_deadlock(const RoutedLock& lock);
/// Throws RestartGuardTimeout if the restart guard is known to block the lock.
void raise_if_guarded(const RoutedLock& lock);
/// Throws TimedOut or RestartGuardTimeout, once max_wait_of() has passed.
[[noreturn]] void raise_timed_out(const RoutedLock& lock);
[[noreturn]] void raise_overloaded(const RoutedLock& lock);
[[noreturn]] void raise_cancelled(const RoutedLock& lock);

}  // namespace memcachedlock::detail
