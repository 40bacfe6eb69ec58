// Converts any duration or deadline from the caller into a wait timeout.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <optional>

namespace memcachedlock::detail {

/// Returns the timeout in nanoseconds. Negative values and NaN become 0, and more than a year
/// becomes nullopt, which means no timeout.
template <class Rep, class Period>
std::optional<std::chrono::nanoseconds> wait_limit(
    const std::chrono::duration<Rep, Period>& limit) {
  // Use floating point, because integer durations near the ends of their range overflow when they
  // are compared or converted.
  using Seconds = std::chrono::duration<long double>;
  const Seconds seconds(limit);
  if (!(seconds > Seconds(0))) return std::chrono::nanoseconds(0);
  if (seconds > Seconds(std::chrono::hours(24 * 365))) return std::nullopt;
  return std::chrono::ceil<std::chrono::nanoseconds>(seconds);
}

/// Returns the timeout for a wait from now until `deadline`.
template <class Clock, class Duration>
std::optional<std::chrono::nanoseconds> wait_limit(
    const std::chrono::time_point<Clock, Duration>& deadline) {
  using Seconds = std::chrono::duration<long double>;
  return wait_limit(Seconds(deadline.time_since_epoch()) -
                    Seconds(Clock::now().time_since_epoch()));
}

}  // namespace memcachedlock::detail
