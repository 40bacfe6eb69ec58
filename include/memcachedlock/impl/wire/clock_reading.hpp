// A *reading* is what a server reports about its clock and its run in one response to `stats`.
#pragma once

#include <chrono>
#include <cstdint>

#include "../platform/clock.hpp"

namespace memcachedlock::detail {

/// What `stats` reports about a server's clock. memcached counts whole seconds since its start and
/// updates that count once per second, so a reading is up to 2 s old. After a suspension (SIGSTOP
/// or a paused VM), memcached may serve requests with a clock that lags by the length of the
/// suspension.
struct ClockReading {
  std::int64_t time = 0;  ///< seconds; absolute expiry times refer to this clock
  /// Seconds since memcached started. A change in `pid` or in `time - uptime` reveals a restart.
  std::int64_t uptime = 0;
  std::int64_t pid = 0;
  /// The number of `flush_all` commands since the server started.
  std::uint64_t flushes = 0;
  bool has_evicted = false;         ///< The server has evicted items since it started.
  bool has_extstore = false;        ///< The server can drop items from disk, even with -M.
  Clock::time_point sent_at{};      ///< before the request was sent
  Clock::time_point received_at{};  ///< after the response arrived
  std::chrono::system_clock::time_point
      wall_received_at{};  ///< `received_at` on this host's wall clock

  /// Returns the id of this run of memcached, which is the same for all clients. The id is the
  /// start time in nanoseconds, with the process id in place of the fractional part, so it
  /// increases with each restart.
  [[nodiscard]] std::uint64_t incarnation() const noexcept;
  /// Returns a new fencing epoch (the high-order part of fencing tokens), based on the server's
  /// time in nanoseconds. A later reading never yields a lower value, even after a restart. The
  /// server reports only whole seconds, so the fractional part is built from its process id and
  /// this host's wall clock. The process id alone could not distinguish two starts within one
  /// second, because it is always 1 in a container.
  [[nodiscard]] std::uint64_t time_based_fencing_epoch() const noexcept;
};

}  // namespace memcachedlock::detail
