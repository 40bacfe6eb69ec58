// A POSIX semaphore that one thread uses to wake another.
#pragma once

#include <semaphore.h>

#include <atomic>

#include "clock.hpp"

namespace memcachedlock::detail {

/// Unlike a condition variable, a semaphore has no mutex on which the woken thread would block
/// again, and the woken thread may destroy it immediately. std::binary_semaphore yields several
/// times before it sleeps, which costs whole time slices on a host whose CPUs are busy.
class Semaphore {
 public:
  Semaphore() noexcept { sem_init(&semaphore_, 0, 0); }

  void release() noexcept {
    is_released_.store(true, std::memory_order_release);
    sem_post(&semaphore_);
  }
  void acquire() {
    while (!try_acquire_until(Clock::time_point::max())) continue;
  }
  /// May return false before the deadline, for example after a signal.
  [[nodiscard]] bool try_acquire_until(Clock::time_point deadline) {
    const timespec time = to_monotonic_time(deadline);
    return sem_clockwait(&semaphore_, CLOCK_MONOTONIC, &time) == 0 && is_released_.load();
  }

 private:
  sem_t semaphore_{};
  // Shows ThreadSanitizer, which does not intercept sem_clockwait(), that release() came first.
  std::atomic<bool> is_released_{false};
};

}  // namespace memcachedlock::detail
