// A POSIX semaphore that one thread uses to wake another.
#pragma once

#include <semaphore.h>

#include <atomic>
#include <cerrno>
#include <chrono>
#include <ctime>

namespace memcachedlock::detail {

/// Unlike a condition variable, a semaphore has no mutex on which the woken thread would block
/// again, and the woken thread may destroy it immediately. We avoid std::counting_semaphore because
/// libstdc++'s implementation can lose a wakeup.
class Semaphore {
 public:
  Semaphore() noexcept { sem_init(&semaphore_, 0, 0); }
  ~Semaphore() { sem_destroy(&semaphore_); }
  Semaphore(const Semaphore&) = delete;
  Semaphore& operator=(const Semaphore&) = delete;

  void post() noexcept {
    is_posted_.store(true, std::memory_order_release);
    sem_post(&semaphore_);
  }
  void wait() {
    while (sem_wait(&semaphore_) != 0) {
    }
  }
  /// Returns false if the wait times out after `limit`.
  [[nodiscard]] bool wait_for(std::chrono::nanoseconds limit) {
    timespec deadline{};
    clock_gettime(clock_id, &deadline);
    constexpr long nanoseconds_per_second = 1'000'000'000;
    const auto nanoseconds = deadline.tv_nsec + limit.count();
    deadline.tv_sec += static_cast<time_t>(nanoseconds / nanoseconds_per_second);
    deadline.tv_nsec = static_cast<long>(nanoseconds % nanoseconds_per_second);
    while (wait_until(deadline) != 0) {
      if (errno != EINTR) return false;
    }
    return is_posted_.load(std::memory_order_acquire);
  }

 private:
#if defined(__GLIBC__) && __GLIBC__ * 100 + __GLIBC_MINOR__ >= 230
  static constexpr clockid_t clock_id = CLOCK_MONOTONIC;
  int wait_until(const timespec& deadline) {
    return sem_clockwait(&semaphore_, clock_id, &deadline);
  }
#else
  static constexpr clockid_t clock_id = CLOCK_REALTIME;
  int wait_until(const timespec& deadline) { return sem_timedwait(&semaphore_, &deadline); }
#endif

  sem_t semaphore_{};
  // Exists only so that ThreadSanitizer sees that post() happens before wait_for() returns, because
  // it does not intercept sem_clockwait().
  std::atomic<bool> is_posted_{false};
};

}  // namespace memcachedlock::detail
