// DeferredWaits: keeps outer transactions from waiting for each other in a circle.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <memory>

#include "memcachedlock/detail/calls/outer_attempt.hpp"

namespace memcachedlock {

/// Lets a transaction wait for its locks between two attempts, while it holds no lock and no row.
///
/// run_transaction() uses this class. For a retry loop of your own, make an object before the first
/// attempt, and call wait() after each abort. While it lives, a call of this thread with
/// Transaction::outside waits only for the first lock of an attempt. If a later one is held, the
/// call throws its conflict at once. Several objects in one thread have no effect.
///
/// LockOptions::max_pending takes an attempt of such a loop for a new transaction, and so may
/// refuse it, unless the attempt before has waited for a lock.
class MEMCACHEDLOCK_EXPORT DeferredWaits {
 public:
  /// Begins the first attempt. Makes no request.
  DeferredWaits();
  ~DeferredWaits() = default;
  DeferredWaits(const DeferredWaits&) = delete;
  DeferredWaits& operator=(const DeferredWaits&) = delete;

  /// Begins the next attempt. If the last one has found a lock held, acquires that and its other
  /// locks in one order, and reserves them. If that fails, the next attempt gets the error.
  void wait();

 private:
  friend void detail::note_last_attempt(DeferredWaits& waits);
  friend void detail::note_retry(DeferredWaits& waits);

  std::shared_ptr<detail::OuterAttempt> attempt_;
};

}  // namespace memcachedlock
