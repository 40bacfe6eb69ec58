// Lines on standard error, which never block the library for long.
#pragma once

#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// Writes a line, which ends in a newline, or counts it as left out if standard error is blocked.
void log_to_standard_error(std::string line);

/// Says that a ZLock goes on without its lock, and why, once in each process. Otherwise a mistyped
/// server would go unnoticed, because the store keeps its data right.
void warn_of_unlocked_run(std::string_view why);

/// Reports how many lines were left out. False if that line can't be written either.
bool report_unwritten() noexcept;

}  // namespace memcachedlock::detail
