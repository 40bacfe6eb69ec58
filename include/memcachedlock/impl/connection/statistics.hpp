// Interprets a server's responses to `stats` and `stats settings`.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "server_clock.hpp"

namespace memcachedlock::detail {

/// The response to `stats`, as a map from name to value.
using Statistics = std::map<std::string, std::string, std::less<>>;

constexpr std::size_t max_statistics = 10'000;  // far more than memcached sends

[[nodiscard]] std::uint64_t count_evictions(const Statistics& stats);
[[nodiscard]] bool uses_extstore(const Statistics& stats);

/// Whether fill_in_from_statistics() takes a field of the reading from this statistic.
[[nodiscard]] bool is_part_of_reading(std::string_view name);

/// Sets the fields of `reading` that the server reports. Throws Failure if the server is a proxy or
/// its clock is unusable.
void fill_in_from_statistics(ClockReading& reading, const Statistics& stats);

/// Returns the server's uptime in seconds at its last flush, if `settings` dates one. Otherwise
/// returns 0 if the server rejects flushes, and nothing if it allows them or does not say.
[[nodiscard]] std::optional<std::int64_t> last_flush_in(Statistics settings);

}  // namespace memcachedlock::detail
