// How long an acquire may wait, and the errors when it may not wait or has waited too long.
#pragma once

#include <chrono>
#include <optional>

#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// The limit of lock(): LockOptions::max_wait, if there is one.
[[nodiscard]] std::optional<std::chrono::nanoseconds> max_wait_of(const LockSpec& spec);

/// Returns how long the restart guard still refuses this lock, as far as is known without a
/// request. For a majority, returns the longest time of its servers. The pause does not count.
[[nodiscard]] std::chrono::milliseconds restart_guard_left(const RoutedLock& lock);

/// Throws WouldDeadlock, for a callback that asked to wait without a limit.
[[noreturn]] void raise_would_deadlock(const RoutedLock& lock);
/// Throws RestartGuardTimeout if the restart guard is known to block the lock.
void raise_if_guarded(const RoutedLock& lock);
/// Throws TimedOut or RestartGuardTimeout, once max_wait_of() has passed.
[[noreturn]] void raise_timed_out(const RoutedLock& lock);
[[noreturn]] void raise_overloaded(const RoutedLock& lock);
[[noreturn]] void raise_cancelled(const RoutedLock& lock);

}  // namespace memcachedlock::detail
