// Reads the clock of one server, to which END and EXPIRY refer (PROTOCOL.md, "Expiry").
#pragma once

#include <string>

#include "../connection/connection.hpp"
#include "../connection/server_clock.hpp"
#include "restart_tracker.hpp"
#include "seen_incarnations.hpp"

namespace memcachedlock::detail {

/// Takes readings on connections that were borrowed for other requests. A reading also reveals
/// restarts and flushes, so it is passed on to RestartTracker and SeenIncarnations. Thread-safe.
class ClockReader {
 public:
  /// Keeps references to its arguments.
  ClockReader(const std::string& prefix, RestartTracker& tracker,
              SeenIncarnations& incarnations) noexcept
      : prefix_(prefix), tracker_(tracker), incarnations_(incarnations) {}

  /// Returns the estimate of the server's clock, without taking a reading.
  [[nodiscard]] const ServerClock& clock() const noexcept { return clock_; }
  /// Like clock(), but first takes a reading if one is due or the connection has none yet.
  [[nodiscard]] const ServerClock& fresh_clock(Connection& connection);

  /// Takes a reading. If one was due, also calls detect_flush().
  ClockReading read(Connection& connection);
  /// Takes a reading unless the connection already has one. Every Snapshot must name the server's
  /// incarnation, which only a reading reveals.
  void read_if_new(Connection& connection);

 private:
  const std::string& prefix_;
  RestartTracker& tracker_;
  SeenIncarnations& incarnations_;
  ServerClock clock_;
};

}  // namespace memcachedlock::detail
