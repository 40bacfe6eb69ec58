// Logging to standard error that never blocks the library for long.
#pragma once

#include <chrono>
#include <string>

namespace memcachedlock::detail {

/// Writes `line`, which must end in a newline, or counts it as dropped if standard error is
/// blocked. Only the first blocked line waits for `timeout`, in case the reader is merely slow.
/// Later lines are dropped immediately until a write succeeds.
void log_to_standard_error(std::string line,
                           std::chrono::milliseconds timeout = std::chrono::milliseconds(100));

/// Logs the number of dropped lines, if any. Returns false if that report cannot be written either.
bool report_dropped_lines() noexcept;

}  // namespace memcachedlock::detail
