// A std::mutex wrapper with annotations for clang's -Wthread-safety and optional lock order checks.
#pragma once

#include <algorithm>
#include <array>
#include <cassert>
#include <mutex>

#if defined(__clang__)
#define MCL_ATTRIBUTE(x) __attribute__((x))
#else
#define MCL_ATTRIBUTE(x)
#endif

#define MCL_GUARDED_BY(x) MCL_ATTRIBUTE(guarded_by(x))
// Disables clang's thread-safety analysis for a function. Every use needs a comment that says why
// that is safe. Prefer MCL_REQUIRES or Mutex::assert_held().
#define MCL_NO_ANALYSIS MCL_ATTRIBUTE(no_thread_safety_analysis)
#define MCL_REQUIRES(...) MCL_ATTRIBUTE(requires_capability(__VA_ARGS__))

#ifndef MCL_CHECK_MUTEX_ORDER
#define MCL_CHECK_MUTEX_ORDER 0
#endif

namespace memcachedlock::detail {

class MCL_ATTRIBUTE(capability("mutex")) Mutex {
 public:
  /// The lock order. A thread must not block on a mutex while it holds one of a later rank, or two
  /// threads could deadlock (see src/THREADS.md).
  enum Rank {
    unranked,
    driver,
    lease,
    entry,
    joint_entries,
    reentry,
    majority,
    list,
    pool,
    scheduler
  };

  Mutex() = default;
  explicit Mutex(Rank rank) noexcept : rank_(rank) {}

  void lock() MCL_ATTRIBUTE(acquire_capability()) {
    assert(!is_order_checked() || !holds_later_rank());
    mutex_.lock();
    if (is_order_checked()) ++held_count_by_rank_[rank_];
  }
  void unlock() MCL_ATTRIBUTE(release_capability()) {
    if (is_order_checked()) --held_count_by_rank_[rank_];
    mutex_.unlock();
  }
  bool try_lock() MCL_ATTRIBUTE(try_acquire_capability(true)) {
    const bool is_locked = mutex_.try_lock();
    if (is_locked && is_order_checked()) ++held_count_by_rank_[rank_];
    return is_locked;
  }
  /// For ConditionVariable.
  std::mutex::native_handle_type native_handle() { return mutex_.native_handle(); }
  /// Tells clang's thread-safety analysis that the caller holds this mutex. The run-time check only
  /// verifies that the thread holds some mutex of the same rank.
  void assert_held() const MCL_ATTRIBUTE(assert_capability()) {
    assert(!is_order_checked() || held_count_by_rank_[rank_] > 0);
  }

 private:
  [[nodiscard]] bool is_order_checked() const {
    return MCL_CHECK_MUTEX_ORDER != 0 && rank_ != unranked;
  }
  [[nodiscard]] bool holds_later_rank() const {
    return std::any_of(held_count_by_rank_.begin() + rank_ + 1, held_count_by_rank_.end(),
                       [](int count) { return count > 0; });
  }

  // The number of mutexes of each rank that this thread holds.
  static inline thread_local std::array<int, scheduler + 1> held_count_by_rank_{};
  Rank rank_ = unranked;
  std::mutex mutex_;
};

class MCL_ATTRIBUTE(scoped_lockable) MutexLock {
 public:
  explicit MutexLock(Mutex& mutex) MCL_ATTRIBUTE(acquire_capability(mutex)) : mutex_(mutex) {
    mutex_.lock();
  }
  ~MutexLock() MCL_ATTRIBUTE(release_capability()) { mutex_.unlock(); }
  MutexLock(const MutexLock&) = delete;
  MutexLock& operator=(const MutexLock&) = delete;

 private:
  Mutex& mutex_;
};

}  // namespace memcachedlock::detail
