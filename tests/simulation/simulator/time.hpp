// Virtual time, and the clocks that simulated hosts have.
#pragma once

#include <chrono>

namespace sim {

using namespace std::chrono_literals;

/// True time, counted from the start of the run. No simulated clock shows it.
using Time = std::chrono::nanoseconds;
constexpr Time never = Time::max();

[[nodiscard]] Time now();
/// Blocks the calling thread for exactly this true time.
void sleep(Time length);

inline double in_seconds(Time time) { return std::chrono::duration<double>(time).count(); }

/// The clocks of a host.
struct Clock {
  Time boot = 1h;  ///< What the monotonic clocks show at the start of the run.
  Time wall = 0s;  ///< How far the wall clock is ahead.
  int ppm = 0;     ///< How much faster all of them run, in parts per million.

  [[nodiscard]] Time since_boot() const { return boot + now() + now() * ppm / 1'000'000; }
  [[nodiscard]] Time since_1970() const { return 1'800'000'000s + wall + since_boot() - boot; }
  /// Returns the true time that passes while this clock counts `length`.
  [[nodiscard]] Time true_length(Time length) const {
    return length - length * ppm / (1'000'000 + ppm);
  }
};

}  // namespace sim
