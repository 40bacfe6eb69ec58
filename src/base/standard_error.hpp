// Lines on standard error, which never block the library for long.
#pragma once

#include <string>

namespace memcachedlock::detail {

/// Writes a line, which ends in a newline, or counts it as left out if standard error is blocked.
void log_to_standard_error(std::string line);

/// Reports how many lines were left out. False if that line can't be written either.
bool report_unwritten() noexcept;

}  // namespace memcachedlock::detail
