#include "clock_reader.hpp"

#include "flushes.hpp"

namespace memcachedlock::detail {

const ServerClock& ClockReader::fresh_clock(Connection& connection) {
  if (!connection.has_read_clock() || clock_.needs_reading(Clock::now())) read(connection);
  return clock_;
}

ClockReading ClockReader::read(Connection& connection) {
  const bool is_first = !connection.has_read_clock();
  const ClockReading reading = connection.read_clock();
  if (is_first) incarnations_.note({connection.peer(), reading.incarnation()});
  tracker_.note_reading(reading);

  const bool was_due = clock_.add(reading);
  if (was_due) detect_flush(connection, reading, prefix_, tracker_);
  return reading;
}

void ClockReader::read_if_new(Connection& connection) {
  if (!connection.has_read_clock()) read(connection);
}

}  // namespace memcachedlock::detail
