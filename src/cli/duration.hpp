// Parsing of the durations in command-line options.
#pragma once

#include <chrono>
#include <optional>
#include <string_view>

namespace memcachedlock::cli {

/// Parses a duration, which is either a sequence of numbers with units ("1.5s", "5 min", "1h30m")
/// or a single number of seconds. Returns nullopt if the text is invalid or the duration exceeds
/// about 31 years.
std::optional<std::chrono::milliseconds> parse_duration(std::string_view text);

}  // namespace memcachedlock::cli
