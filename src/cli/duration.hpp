// Durations as people write them on a command line.
#pragma once

#include <chrono>
#include <optional>
#include <string_view>

namespace memcachedlock::cli {

/// Parses a duration: numbers with units, such as "1.5s", "5 min" or "1h30m", or one number of
/// seconds. Returns nothing for other text, and for more than about 31 years.
std::optional<std::chrono::milliseconds> parse_duration(std::string_view text);

}  // namespace memcachedlock::cli
