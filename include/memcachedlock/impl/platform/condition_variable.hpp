// A condition variable whose timed waits do not depend on the wall clock.
#pragma once

#include <pthread.h>

#include <algorithm>
#include <chrono>
#include <condition_variable>
#include <ctime>

#include "clock.hpp"
#include "mutex.hpp"

namespace memcachedlock::detail {

/// Some builds of libstdc++ convert every deadline of a standard condition variable to the wall
/// clock. Setting that clock back would then suspend renewals and the reports of lost leases. No
/// macro can prevent this, because the linker may choose the application's copy of an inline
/// function. Every wait may end spuriously. Thread-safe.
class ConditionVariable {
 public:
  void notify_one() noexcept { condition_.notify_one(); }
  void notify_all() noexcept { condition_.notify_all(); }

  void wait(Mutex& mutex) MCL_REQUIRES(mutex) {
    pthread_cond_wait(condition_.native_handle(), mutex.native_handle());
  }

  /// A system suspend prolongs the wait (see `max_sleep`).
  void wait_until(Mutex& mutex, Clock::time_point deadline) MCL_REQUIRES(mutex) {
    using std::chrono::seconds;
    constexpr Clock::duration longest_wait = std::chrono::days(1);  // avoids an overflow
    // Read the timer's clock first, so that a pause between the two reads cannot prolong the wait.
    const auto timer_now = std::chrono::steady_clock::now().time_since_epoch();
    const auto now = Clock::now();
    const auto end = timer_now + (std::clamp(deadline, now, now + longest_wait) - now);
    const timespec time{.tv_sec = static_cast<std::time_t>(end / seconds(1)),
                        .tv_nsec = static_cast<long>((end % seconds(1)).count())};
    pthread_cond_clockwait(condition_.native_handle(), mutex.native_handle(), CLOCK_MONOTONIC,
                           &time);
  }

 private:
  std::condition_variable condition_;
};

}  // namespace memcachedlock::detail
