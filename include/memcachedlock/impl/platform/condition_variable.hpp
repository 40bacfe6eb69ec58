// A condition variable whose timed waits do not depend on the wall clock.
#pragma once

#include <pthread.h>

#include <condition_variable>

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

  void wait_until(Mutex& mutex, Clock::time_point deadline) MCL_REQUIRES(mutex) {
    const timespec time = to_monotonic_time(deadline);
    pthread_cond_clockwait(condition_.native_handle(), mutex.native_handle(), CLOCK_MONOTONIC,
                           &time);
  }

 private:
  std::condition_variable condition_;
};

}  // namespace memcachedlock::detail
