// Supports a ZLock that is used inside an *outer transaction*, which the application has begun and
// retries itself (Transaction::outside). OuterTransaction reports its progress to the thread's
// DeferredWaits, which waits for contended locks between two attempts (runs) of the
// transaction. To *reserve* a lock is to keep it locked for the next attempt.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <memory>
#include <utility>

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

/// Refers to the state of one DeferredWaits, or to none, in which case its functions have no
/// effect.
class MEMCACHEDLOCK_EXPORT OuterTransaction {
 public:
  explicit OuterTransaction(const DeferredWaits& waits);
  /// Refers to the calling thread's DeferredWaits. Refers to none if the thread has several,
  /// because a lock call could then belong to any of their transactions.
  [[nodiscard]] static OuterTransaction of_this_thread();
  /// Refers to the DeferredWaits that the calling thread has created last.
  [[nodiscard]] static OuterTransaction innermost();

  /// Records that the transaction will not be retried, so that a conflict leaves no lock reserved.
  void note_last_attempt() const;
  [[nodiscard]] bool is_last_attempt() const;
  /// Records that the next attempt is a retry of the same transaction.
  void note_retry() const;
  /// Records that the current attempt has acquired the keys of `held`, so that
  /// DeferredWaits::wait() can reserve them for a retry.
  void note_lock(LockRef held) const;
  /// Records that a call has waited and reserved its lock, which means that the transaction will be
  /// retried.
  void note_reservation() const;
  /// Returns whether a call has ended the current attempt because it had to wait for its lock.
  [[nodiscard]] bool was_restarted_by_wait() const;
  /// Returns whether an earlier attempt acquired the key or waited for it, and the current attempt
  /// has not acquired it yet.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN bool was_key_used_by_earlier_attempt(
      const LockSpec& spec) const;
  /// Decides whether a call waits for the lock `contended` now, or leaves the wait to
  /// DeferredWaits, which waits after the transaction has aborted. Throws TimedOut if DeferredWaits
  /// has already waited the lock's whole `max_wait` before this attempt.
  [[nodiscard]] OuterWait defer_wait(LockRef contended, std::chrono::milliseconds reservation,
                                     const CallLimits& limits, bool is_last_attempt) const;

 private:
  explicit OuterTransaction(std::shared_ptr<OuterAttempt> attempt) : attempt_(std::move(attempt)) {}

  std::shared_ptr<OuterAttempt> attempt_;
};

}  // namespace detail

}  // namespace memcachedlock
