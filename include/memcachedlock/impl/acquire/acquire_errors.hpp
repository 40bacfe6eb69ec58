// The errors of an acquire that is not allowed to wait or has waited too long.
#pragma once

#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Throws WouldDeadlock. Used when a callback in one of the library's background threads would have
/// to wait for a lock, which would block that shared thread.
[[noreturn]] void throw_would_deadlock(const RoutedLock& lock);
/// Throws ServerError if `spec` is fail-closed and `server` is known to have evicted items, because
/// the key may then be free only because its holder's record was evicted. Sends no request.
void throw_if_server_evicts(const LockSpec& spec, Server& server);
/// Returns the error for a wait that is part of `cycle`, as DeadlockWatch describes it.
[[nodiscard]] WouldDeadlock deadlock_error(const RoutedLock& lock, std::string_view cycle);
[[noreturn]] void throw_restart_guard_timeout(const RoutedLock& lock);
/// Throws RestartGuardTimeout if the restart guard is known to block the lock.
void throw_if_blocked_by_restart_guard(const RoutedLock& lock);
/// Reports that the wait timeout has passed. Throws RestartGuardTimeout if the restart guard is
/// blocking the lock, and TimedOut otherwise.
[[noreturn]] void throw_timed_out(const RoutedLock& lock);
[[noreturn]] void throw_overloaded(const RoutedLock& lock);
[[noreturn]] void throw_cancelled(const RoutedLock& lock);

}  // namespace memcachedlock::detail
