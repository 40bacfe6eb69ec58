#include "clock_reader.hpp"

#include "flushes.hpp"

namespace memcachedlock::detail {

const ServerClock& ClockReader::refreshed_clock(Connection& connection) {
  if (!clock_.uses_readings()) return clock_;
  if (!connection.has_read_clock() || clock_.needs_reading(Clock::now())) read(connection);
  return clock_;
}

ClockReading ClockReader::read(Connection& connection) {
  const bool is_new_connection = !connection.has_read_clock();
  const ClockReading reading = connection.read_clock();
  if (is_new_connection) incarnations_.note({connection.peer(), reading.incarnation()});
  restart_tracker_.note_reading(reading);
  if (reading.has_evicted) has_evicted_.store(true);

  const bool is_flush_check_due = clock_.add(reading);
  if (is_flush_check_due) detect_flush(connection, reading, prefix_, restart_tracker_);
  return reading;
}

void ClockReader::read_if_new_connection(Connection& connection) {
  if (!connection.has_read_clock() && clock_.uses_readings()) read(connection);
}

}  // namespace memcachedlock::detail
