// DeferredWaits: keeps outer transactions from waiting for each other in a circle.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <memory>

#include "memcachedlock/detail/call_limits.hpp"
#include "memcachedlock/detail/lock_ref.hpp"

namespace memcachedlock {

class DeferredWaits;

namespace detail {

struct OuterAttempt;

/// When a call in an outer transaction waits for a lock that is held.
enum class OuterWait {
  now,      ///< It waits, reserves the lock, and throws its conflict.
  later,    ///< It throws its conflict at once, and DeferredWaits::wait() reserves the lock.
  made_up,  ///< It waits and runs, because its caller has caught that conflict already.
};

/// Says that the transaction will not begin again, so that a conflict leaves no lock reserved.
MEMCACHEDLOCK_EXPORT void note_last_attempt(DeferredWaits& waits);
/// Returns whether that was said of the innermost DeferredWaits of this thread.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool is_last_outer_attempt();
/// Counts a lock among those that the attempt of this thread's DeferredWaits has used, if any.
MEMCACHEDLOCK_EXPORT void note_outer_lock(LockRef held);
/// Tells it that a call has waited and reserved its lock, so that the transaction begins again.
MEMCACHEDLOCK_EXPORT void note_outer_reservation();
/// Leaves the wait for `busy` to this thread's DeferredWaits, if that helps. Throws TimedOut if the
/// wait before this attempt has lasted for the lock's `max_wait`.
MEMCACHEDLOCK_EXPORT OuterWait defer_wait(LockRef busy, std::chrono::milliseconds reservation,
                                          const CallLimits& limits, bool is_last_attempt);

}  // namespace detail

/// Lets a transaction wait for its locks between two attempts, while it holds no lock and no row.
///
/// run_transaction() uses this class. For a retry loop of your own, make an object before the first
/// attempt, and call wait() after each abort. While it lives, a call of this thread with
/// Transaction::outside waits only for the first lock of an attempt. If a later one is held, the
/// call throws its conflict at once. Several objects in one thread have no effect.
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

  std::shared_ptr<detail::OuterAttempt> attempt_;
};

}  // namespace memcachedlock
