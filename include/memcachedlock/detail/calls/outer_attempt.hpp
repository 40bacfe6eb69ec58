// What a ZLock with Transaction::outside tells the DeferredWaits of its thread, and asks of it.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>

#include "memcachedlock/detail/calls/call_limits.hpp"
#include "memcachedlock/detail/calls/lock_ref.hpp"

namespace memcachedlock {

class DeferredWaits;

namespace detail {

struct LockSpec;
struct OuterAttempt;

/// When a call in an outer transaction waits for a lock that is held.
enum class OuterWait {
  now,          ///< It waits, reserves the lock, and throws its conflict.
  later,        ///< It throws its conflict at once, and DeferredWaits::wait() reserves the lock.
  now_and_run,  ///< It waits and runs, because its caller has caught that conflict already.
};

/// Says that the transaction will not begin again, so that a conflict leaves no lock reserved.
MEMCACHEDLOCK_EXPORT void note_last_attempt(DeferredWaits& waits);
/// Returns whether that was said of the innermost DeferredWaits of this thread.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool is_last_outer_attempt();
/// Says that the next attempt belongs to the same transaction.
MEMCACHEDLOCK_EXPORT void note_retry(DeferredWaits& waits);
/// Counts a lock among those that the attempt of this thread's DeferredWaits has used, if any.
MEMCACHEDLOCK_EXPORT void note_outer_lock(LockRef held);
/// Returns whether an earlier attempt of the transaction has used the key or waited for it, and
/// this one has not used it yet.
[[nodiscard]] bool repeats_outer_call(const LockSpec& spec);
/// Notes that a call has waited and reserved its lock, so that the transaction begins again.
MEMCACHEDLOCK_EXPORT void note_outer_reservation();
/// Leaves the wait for `busy` to this thread's DeferredWaits, if that helps. Throws TimedOut if the
/// wait before this attempt has lasted for the lock's `max_wait`.
MEMCACHEDLOCK_EXPORT OuterWait defer_wait(LockRef busy, std::chrono::milliseconds reservation,
                                          const CallLimits& limits, bool is_last_attempt);

}  // namespace detail

}  // namespace memcachedlock
