// Keeps a key locked while no thread holds it, until its owner resumes it or the time is up.
#pragma once

#include <atomic>
#include <chrono>
#include <functional>
#include <optional>

#include "../platform/scheduler.hpp"
#include "joint_entries.hpp"
#include "key_lease.hpp"

namespace memcachedlock::detail {

/// The reserved state of one SingleLease. Its timer removes a reservation that was not resumed, so
/// that waiters need not wait until it expires. Thread-safe.
class Reservation final : public Scheduler::Task {
 public:
  /// `mutex` serializes the owner's operations on the lease.
  Reservation(KeyLease& lease, JointEntries& entries, Mutex& mutex)
      : lease_(lease), entries_(entries), mutex_(mutex) {}

  /// Keeps the lock reserved for its owner for `duration` while no thread holds it. If the owner
  /// has not resumed the lock by then, `on_expiry` is called in the background. Returns false if
  /// the lease is or may be lost.
  bool reserve(std::chrono::milliseconds duration, std::function<void()> on_expiry);
  /// Turns the reservation into a lease of at least `length`. Returns false if another client holds
  /// or may hold the lock. Throws Unavailable, ServerError.
  bool resume(std::chrono::milliseconds length);

  void start_timer(Clock::time_point end) noexcept;
  void stop_timer() noexcept;

  /// Whether the key was released but stays locked until the minimum lock time (`at_least`) ends.
  /// Such a reservation cannot be resumed.
  [[nodiscard]] bool is_for_min_lock_time() const noexcept { return is_for_min_lock_time_.load(); }
  /// Call this under `mutex` when a release has changed the lease's state to `reserved`.
  void begin_min_lock_time() noexcept;
  void cancel_min_lock_time() noexcept { is_for_min_lock_time_.store(false); }

 private:
  std::optional<Scheduler::Times> run(std::chrono::milliseconds limit) override;
  void on_stop() override;

  KeyLease& lease_;
  JointEntries& entries_;
  Mutex& mutex_;
  std::function<void()> on_expiry_ MCL_GUARDED_BY(mutex_);
  std::atomic<bool> has_timer_{false};
  std::atomic<bool> is_for_min_lock_time_{false};
};

}  // namespace memcachedlock::detail
