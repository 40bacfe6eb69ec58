// A condition variable whose timed waits do not depend on the wall clock.
#pragma once

#include <pthread.h>

#include "clock.hpp"
#include "mutex.hpp"

namespace memcachedlock::detail {

/// Some builds of libstdc++ convert every deadline of a standard condition variable to the wall
/// clock. Setting that clock back would then suspend renewals and the reports of lost leases. No
/// macro can prevent this, because the linker may choose the application's copy of an inline
/// function. Every wait may end spuriously. Thread-safe.
class ConditionVariable {
 public:
  /// The clock is an attribute, because libfaketime shifts the monotonic clock but does not
  /// translate the deadline of pthread_cond_clockwait().
  ConditionVariable() noexcept {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&condition_, &attributes);
    pthread_condattr_destroy(&attributes);
  }
  ~ConditionVariable() { pthread_cond_destroy(&condition_); }
  ConditionVariable(const ConditionVariable&) = delete;
  ConditionVariable& operator=(const ConditionVariable&) = delete;

  void notify_one() noexcept { pthread_cond_signal(&condition_); }
  void notify_all() noexcept { pthread_cond_broadcast(&condition_); }

  void wait(Mutex& mutex) MCL_REQUIRES(mutex) {
    pthread_cond_wait(&condition_, mutex.native_handle());
  }

  void wait_until(Mutex& mutex, Clock::time_point deadline) MCL_REQUIRES(mutex) {
    const timespec time = to_monotonic_time(deadline);
    pthread_cond_timedwait(&condition_, mutex.native_handle(), &time);
  }

 private:
  pthread_cond_t condition_{};
};

}  // namespace memcachedlock::detail
