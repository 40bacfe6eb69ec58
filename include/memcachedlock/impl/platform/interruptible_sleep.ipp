#include "memcachedlock/detail/interruptible_sleep.hpp"

#include "condition_variable.hpp"

namespace memcachedlock::detail {

/// A standard semaphore would not do, because libfaketime does not translate its deadline.
void interruptible_sleep(const std::stop_token& stop, std::chrono::nanoseconds time) {
  const auto end = Clock::now() + time;
  Mutex mutex;
  ConditionVariable stopped;
  const std::stop_callback on_stop(stop, [&] {
    const MutexLock lock(mutex);
    stopped.notify_one();
  });
  const MutexLock lock(mutex);
  while (!stop.stop_requested() && Clock::now() < end) stopped.wait_until(mutex, end);
}

}  // namespace memcachedlock::detail
