// The interface between a ZLock with Transaction::outside and the DeferredWaits of its thread. An
// outer transaction is one that the application has begun and retries itself, and an attempt is one
// run of it. A reserved lock stays locked for the next attempt.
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

/// How a call inside an outer transaction waits for a contended lock.
enum class OuterWait {
  now,          ///< The call waits, reserves the lock, and throws its conflict exception.
  later,        ///< The call throws at once, and DeferredWaits::wait() reserves the lock.
  now_and_run,  ///< The call waits and runs, because the transaction ignored its conflict.
};

/// Records that the transaction will not be retried, so that a conflict leaves no lock reserved.
MEMCACHEDLOCK_EXPORT void note_last_attempt(DeferredWaits& waits);
/// Returns whether note_last_attempt() was called for this thread's innermost DeferredWaits.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool is_last_outer_attempt();
/// Records that the next attempt is a retry of the same transaction.
MEMCACHEDLOCK_EXPORT void note_retry(DeferredWaits& waits);
/// Adds the keys of `held` to those that the current attempt has used. Does nothing unless the
/// thread has exactly one DeferredWaits.
MEMCACHEDLOCK_EXPORT void note_outer_lock(LockRef held);
/// Returns whether an earlier attempt of the transaction has used the key or waited for it, and
/// this one has not used it yet.
[[nodiscard]] bool was_key_used_by_earlier_attempt(const LockSpec& spec);
/// Records that a call has waited and reserved its lock, which means that the transaction will be
/// retried.
MEMCACHEDLOCK_EXPORT void note_outer_reservation();
/// Decides whether to defer the wait for `busy` to this thread's DeferredWaits. Throws TimedOut if
/// the deferred wait before this attempt has already used up the lock's `max_wait`.
MEMCACHEDLOCK_EXPORT OuterWait defer_wait(LockRef busy, std::chrono::milliseconds reservation,
                                          const CallLimits& limits, bool is_last_attempt);

}  // namespace detail

}  // namespace memcachedlock
