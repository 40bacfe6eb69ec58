// DeferredWaits: prevents deadlocks between outer transactions that take several locks.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <memory>

#include "memcachedlock/detail/calls/outer_attempt.hpp"

namespace memcachedlock {

/// Prevents deadlocks by making a transaction wait for its locks between attempts, when it holds no
/// locks or rows.
///
/// run_transaction() does this for you. In your own retry loop, construct a DeferredWaits before
/// the first attempt, and call wait() after each abort. If a framework owns the loop, call wait()
/// at the start of each attempt, before the first SQL statement.
///
/// The object affects calls with Transaction::outside on the thread that constructed it. In each
/// attempt, only the call that takes the first lock may wait. If a later call finds its lock held
/// by someone else, it immediately throws its conflict exception. While a thread has more than one
/// DeferredWaits, none of them has any effect.
///
/// In your own loop, LockOptions::max_pending can reject a retry as if it were a new transaction. A
/// retry is exempt only if the previous attempt waited for a lock.
///
/// In the following cases, a call waits for its lock while the transaction may hold row locks. If
/// the lock's holder needs one of those rows, the two deadlock until a lease expires, which a
/// renewed one never does. To avoid the deadlock, acquire the locks in a fixed order and before the
/// first write.
/// - The transaction writes before acquiring its first lock.
/// - The thread has no DeferredWaits, or more than one, as in a nested run_transaction().
/// - The locks have different owners or different `max_wait` values.
/// - The body catches a conflict and continues.
/// - The call has a wait timeout, a deadline or a stop token. This affects only the last attempt,
///   and attempts after a deferred wait has timed out or been canceled.
class MEMCACHEDLOCK_EXPORT DeferredWaits {
 public:
  /// Starts the first attempt, without contacting memcached.
  DeferredWaits();
  ~DeferredWaits() = default;
  DeferredWaits(const DeferredWaits&) = delete;
  DeferredWaits& operator=(const DeferredWaits&) = delete;

  /// Starts the next attempt, after waiting for any lock that the previous attempt could not get.
  ///
  /// If the previous attempt could not get a lock, wait() acquires all locks of that attempt,
  /// including the missing one, in a fixed order and reserves them. If an acquisition fails, the
  /// error is reported in the next attempt.
  void wait();

 private:
  friend class detail::OuterTransaction;

  std::shared_ptr<detail::OuterAttempt> attempt_;
};

}  // namespace memcachedlock
