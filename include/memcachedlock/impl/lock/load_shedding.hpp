// Registers an acquire as a pending call of each of its keys. The pending calls of a key are those
// in this process that hold it or wait for it, and LockOptions::max_pending limits their number
// (waiting/pending_call.hpp).
#pragma once

#include <optional>

#include "../acquire/operation.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Counts this call toward the `max_pending` limit of each of its keys. If a key has reached the
/// limit, undoes the counting, reports the overload and returns that key. Does not contact
/// memcached.
[[nodiscard]] std::optional<RoutedLock> join_pending_calls(const LockKeys& keys, LockHold& hold,
                                                           const WaitContext& wait);

/// Call this, within the lock's breaker_scope(), whenever an acquire waits for `contended_lock`. If
/// the wait is due to a slow server, this may open its circuit breaker, so that fail-open locks
/// bypass the server.
void bypass_server_if_slow(const RoutedLock& contended_lock);

}  // namespace memcachedlock::detail
