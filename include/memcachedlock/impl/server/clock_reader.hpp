// Reads the clock of one server, by which END and EXPIRY count (PROTOCOL.md, "Expiry").
#pragma once

#include <string>

#include "../connection/connection.hpp"
#include "../connection/server_clock.hpp"
#include "restart_tracker.hpp"
#include "seen_incarnations.hpp"

namespace memcachedlock::detail {

/// Takes its readings within the requests of others. A reading also shows restarts and flushes, so
/// each one is passed on to those who track these. Thread safe.
class ClockReader {
 public:
  /// Keeps references to its arguments.
  ClockReader(const std::string& prefix, RestartTracker& tracker,
              SeenIncarnations& incarnations) noexcept
      : prefix_(prefix), tracker_(tracker), incarnations_(incarnations) {}

  /// Returns what the readings have shown so far.
  [[nodiscard]] const ServerClock& clock() const noexcept { return clock_; }
  /// The same, after a reading if one is due.
  [[nodiscard]] const ServerClock& fresh_clock(Connection& connection);

  /// Takes a reading. If one was due, also calls detect_flush().
  ClockReading read(Connection& connection);
  /// Takes the first reading of a connection. Each answer must say which start of the server it is
  /// from, and only a reading shows that.
  void read_if_new(Connection& connection);

 private:
  const std::string& prefix_;
  RestartTracker& tracker_;
  SeenIncarnations& incarnations_;
  ServerClock clock_;
};

}  // namespace memcachedlock::detail
