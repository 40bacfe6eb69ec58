// A sleep that a stop request ends, and that does not depend on the wall clock.
#pragma once

#include <chrono>
#include <semaphore>
#include <stop_token>

namespace memcachedlock::detail {

/// Sleeps for `time`, or until `stop` is requested. A standard condition variable would not do,
/// because some builds of libstdc++ time its waits by the wall clock.
inline void interruptible_sleep(const std::stop_token& stop, std::chrono::nanoseconds time) {
  std::binary_semaphore stopped(0);
  const std::stop_callback on_stop(stop, [&] { stopped.release(); });
  (void)stopped.try_acquire_until(std::chrono::steady_clock::now() + time);
}

}  // namespace memcachedlock::detail
