// Logging to standard error that never blocks the library for long.
#pragma once

#include <chrono>
#include <string>

namespace memcachedlock::detail {

/// Writes `line`, which must end in a newline, to standard error. If the write would block, waits
/// up to `timeout` in case the reader is merely slow, and then drops and counts the line. From then
/// on, lines are dropped without waiting until standard error is writable again.
void log_to_standard_error(std::string line,
                           std::chrono::milliseconds timeout = std::chrono::milliseconds(100));

/// Logs the number of dropped lines, if any. Returns false if that report cannot be written either.
bool report_dropped_lines() noexcept;

}  // namespace memcachedlock::detail
