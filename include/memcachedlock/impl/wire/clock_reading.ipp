#include "clock_reading.hpp"

#include <algorithm>

namespace memcachedlock::detail {

std::uint64_t ClockReading::incarnation() const noexcept {
  constexpr std::uint64_t nanoseconds_per_second = 1'000'000'000;
  return static_cast<std::uint64_t>(std::max<std::int64_t>(time - uptime, 0)) *
             nanoseconds_per_second +
         static_cast<std::uint64_t>(pid) % nanoseconds_per_second;
}

std::uint64_t ClockReading::time_based_fencing_epoch() const noexcept {
  using std::chrono::milliseconds;
  // The server reports whole seconds, which leaves the 10^9 nanosecond values within a second free.
  // They encode the server's process id and `lag`, the time by which this host's wall clock is
  // ahead of the reported time. A process id has at most 22 bits, so `lag` is divided into 10^9 /
  // 2^22 = 238 buckets.
  constexpr std::uint64_t process_id_range = 1ULL << 22U;
  constexpr std::int64_t lag_bucket_count = 238;
  constexpr milliseconds max_encoded_lag(2'000);  // how far the server's reported time can lag
  const auto reported_time = std::chrono::system_clock::time_point(std::chrono::seconds(time));
  const auto lag = std::clamp(std::chrono::floor<milliseconds>(wall_received_at - reported_time),
                              milliseconds(0), max_encoded_lag - milliseconds(1));
  const auto lag_bucket =
      static_cast<std::uint64_t>(lag.count() * lag_bucket_count / max_encoded_lag.count());
  return ClockReading{.time = time}.incarnation() +
         static_cast<std::uint64_t>(pid) % process_id_range * lag_bucket_count + lag_bucket;
}

}  // namespace memcachedlock::detail
