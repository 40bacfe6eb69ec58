// The clock of leases and waits. It goes on while the machine is suspended, and nobody can set it.
#pragma once

#include <chrono>
#include <ctime>

namespace memcachedlock::detail {

/// std::chrono::steady_clock stands still on Linux while the machine is suspended, and a lease that
/// is counted on it would outlive the server's. CLOCK_BOOTTIME does not.
struct BootClock {
  using duration = std::chrono::nanoseconds;
  using rep = duration::rep;
  using period = duration::period;
  using time_point = std::chrono::time_point<BootClock>;
  static constexpr bool is_steady = true;

  static time_point now() noexcept {
    timespec time{};
#ifdef CLOCK_BOOTTIME
    clock_gettime(CLOCK_BOOTTIME, &time);
#else
    clock_gettime(CLOCK_MONOTONIC, &time);
#endif
    return time_point(std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec));
  }
};

using Clock = BootClock;

/// The longest time that can pass by our clock while `time` passes by another host's. Time servers
/// slow down or speed up each of the two clocks by 500 ppm at most.
template <class Duration>
constexpr Duration with_clock_drift(Duration time) {
  return time + time / 1'000;
}

/// The longest single sleep of a wait that must end on time. The system times sleeps on a clock
/// that stands still while the machine is suspended.
constexpr std::chrono::seconds max_sleep{1};

}  // namespace memcachedlock::detail
