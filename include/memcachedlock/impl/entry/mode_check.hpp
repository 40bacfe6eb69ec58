// Checks whether an acquire and the holders of a lock use it in compatible ways.
#pragma once

#include "../waiting/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Whether an acquire may wait for the holders of a record. It may not if
/// - both sides allow several holders, but not in the same mode and number;
/// - only one side uses a MajorityLock;
/// - its owner already holds the lock in another mode, and would wait for itself.
[[nodiscard]] bool fits(const Record& found, const LockRequest& lock_request);
/// Throws the error of an acquire that may not wait: WouldDeadlock or SlotsDiffer.
[[noreturn]] void refuse_wait(const Record& found, const LockRequest& lock_request);

}  // namespace memcachedlock::detail
