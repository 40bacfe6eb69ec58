// Registers an acquire among the pending calls of its keys (waiting/pending_call.hpp).
#pragma once

#include <optional>

#include "../acquire/operation.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Registers the hold among the pending calls of all its keys. If a key has reached `max_pending`,
/// undoes the registrations, reports the overload and returns that key. Does not contact memcached.
[[nodiscard]] std::optional<RoutedLock> join_pending_calls(const LockKeys& keys, LockHold& hold,
                                                           const WaitContext& wait);

/// Called when a set holds some keys while it waits for `busy`. If the server of `busy` is slow,
/// this may open its circuit breaker for fail-open locks.
void note_wait_of_set(const RoutedLock& busy);

}  // namespace memcachedlock::detail
