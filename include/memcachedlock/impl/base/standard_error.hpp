// Lines on standard error, which never block the library for long.
#pragma once

#include <chrono>
#include <string>

namespace memcachedlock::detail {

/// Writes a line, which ends in a newline, or counts it as left out if standard error is blocked.
/// Only the first line that can't be written waits for `timeout`, in case its reader is merely
/// slow.
void log_to_standard_error(std::string line,
                           std::chrono::milliseconds timeout = std::chrono::milliseconds(100));

/// Reports how many lines were left out. False if that line can't be written either.
bool report_dropped_lines() noexcept;

}  // namespace memcachedlock::detail
