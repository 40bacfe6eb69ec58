// Reads the clock of one server, by which the expiry times of all leases and items on that server
// are measured (PROTOCOL.md, "Rules of leases").
#pragma once

#include <atomic>
#include <string>

#include "../connection/connection.hpp"
#include "../connection/server_clock.hpp"
#include "restart_tracker.hpp"
#include "seen_incarnations.hpp"

namespace memcachedlock::detail {

/// Reads the server's clock over a connection that the caller has already borrowed. The response (a
/// reading) also reveals restarts and flushes, so it is passed on to RestartTracker and
/// SeenIncarnations. Thread-safe.
class ClockReader {
 public:
  /// Keeps references to its arguments.
  ClockReader(const ClientOptions& options, RestartTracker& tracker,
              SeenIncarnations& incarnations) noexcept
      : prefix_(options.prefix),
        restart_tracker_(tracker),
        incarnations_(incarnations),
        clock_(options.best_effort ? ServerClock::Source::wall_clock
                                   : ServerClock::Source::readings) {}

  /// Returns the estimate of the server's clock, without contacting the server.
  [[nodiscard]] const ServerClock& clock() const noexcept { return clock_; }
  /// Returns the estimate of the server's clock. First asks the server for its time if the periodic
  /// refresh is due or this connection has never done so.
  [[nodiscard]] const ServerClock& refreshed_clock(Connection& connection);

  /// Reads the server's clock. When the periodic refresh is due, and after a restart, also checks
  /// whether the server was flushed.
  ClockReading read(Connection& connection);
  /// Reads the server's clock unless this connection has already done so. Only that response tells
  /// which run of the memcached process (incarnation) the connection has reached, and every
  /// Snapshot must record this so that restarts are detected.
  void read_if_new_connection(Connection& connection);

  /// Returns true exactly once, after a reading has shown that the server has evicted items.
  [[nodiscard]] bool take_eviction_notice() noexcept {
    return has_evicted_.load() && !was_eviction_reported_.exchange(true);
  }

 private:
  const std::string& prefix_;
  RestartTracker& restart_tracker_;
  SeenIncarnations& incarnations_;
  ServerClock clock_;
  std::atomic<bool> has_evicted_{false};
  std::atomic<bool> was_eviction_reported_{false};
};

}  // namespace memcachedlock::detail
