// Supports a ZLock that is used inside an *outer transaction*, which the application has begun and
// retries itself (Transaction::outside). These functions report the transaction's progress to the
// thread's DeferredWaits, which waits for contended locks between two attempts (runs) of the
// transaction. To *reserve* a lock is to keep it locked for the next attempt.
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
  /// The call waits, reserves the lock for the retry, and throws its conflict exception.
  now,
  /// The call throws its conflict exception at once. DeferredWaits::wait() then waits for the lock.
  later,
  /// The call waits and then runs the wrapped function. This is used if the application has caught
  /// the conflict exception of an earlier call for this lock and continued the transaction, so that
  /// throwing again would not cause a retry.
  now_and_run,
};

/// Tries to acquire a lock for which the call will otherwise wait. If the lock is held, the
/// observer gets no event, because that wait reports the contention and its outcome. Throws
/// Overloaded if LockOptions::max_pending rejects the call.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool try_lock_before_wait(LockRef lock, const CallLimits& call);
/// Records that the transaction will not be retried, so that a conflict leaves no lock reserved.
MEMCACHEDLOCK_EXPORT void note_last_attempt(DeferredWaits& waits);
/// Returns whether note_last_attempt() was called for this thread's innermost DeferredWaits.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool is_last_outer_attempt();
/// Returns whether a call has ended the current attempt because it had to wait for its lock.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool was_restarted_by_wait(const DeferredWaits& waits);
/// Records that the next attempt is a retry of the same transaction.
MEMCACHEDLOCK_EXPORT void note_retry(DeferredWaits& waits);
/// Records that the transaction's current attempt has acquired the keys of `held`, so that
/// DeferredWaits::wait() can reserve them for a retry. Does nothing if the thread has no
/// DeferredWaits, or has several, because the lock could then belong to any of their transactions.
MEMCACHEDLOCK_EXPORT void note_outer_lock(LockRef held);
/// Returns whether an earlier attempt of the transaction acquired the key or waited for it, and the
/// current attempt has not acquired it yet.
[[nodiscard]] bool was_key_used_by_earlier_attempt(const LockSpec& spec);
/// Records that a call has waited and reserved its lock, which means that the transaction will be
/// retried.
MEMCACHEDLOCK_EXPORT void note_outer_reservation();
/// Decides whether a call waits for the lock `contended` now, or leaves the wait to this thread's
/// DeferredWaits, which waits after the transaction has aborted. Throws TimedOut if DeferredWaits
/// has already waited the lock's whole `max_wait` before this attempt.
MEMCACHEDLOCK_EXPORT OuterWait defer_wait(LockRef contended, std::chrono::milliseconds reservation,
                                          const CallLimits& limits, bool is_last_attempt);

}  // namespace detail

}  // namespace memcachedlock
