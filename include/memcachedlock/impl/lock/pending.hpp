// What an acquire does among the pending calls of its keys (waiting/pending_call.hpp).
#pragma once

#include <optional>

#include "../acquire/operation.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Counts the level among the pending calls of all its keys. If one of them has too many, counts it
/// nowhere, reports the refusal, and returns that key. Makes no request.
[[nodiscard]] std::optional<RoutedLock> join_pending_calls(const LockKeys& keys, LockHold& hold,
                                                           const WaitContext& wait);

/// Notes that a set keeps a key while it waits for `busy`. May let soft locks skip that server.
void note_wait_of_set(const RoutedLock& busy);

}  // namespace memcachedlock::detail
