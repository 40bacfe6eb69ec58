#include "statistics.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <array>

#include "../base/text.hpp"
#include "../net/environment.hpp"
#include "error_codes.hpp"

namespace memcachedlock::detail {

namespace {

// With extstore, memcached drops items on disk even if it runs with -M.
constexpr std::array<std::string_view, 4> eviction_counters{
    "evictions", "extstore_objects_evicted", "extstore_compact_lost", "extstore_compact_skipped"};

}  // namespace

std::uint64_t count_evictions(const Statistics& stats) {
  std::uint64_t count = 0;
  for (const std::string_view name : eviction_counters) {
    if (const auto it = stats.find(name); it != stats.end())
      count += parse_number<std::uint64_t>(it->second).value_or(0);
  }
  return count;
}

bool is_part_of_reading(std::string_view name) {
  return name == "time" || name == "uptime" || name == "pid" || name == "cmd_flush" ||
         std::ranges::contains(eviction_counters, name);
}

bool uses_extstore(const Statistics& stats) { return stats.contains("extstore_objects_evicted"); }

void fill_in_from_statistics(ClockReading& reading, const Statistics& stats) {
  const auto numeric_stat = [&](const char* name) {
    const auto it = stats.find(name);
    const auto result = it != stats.end() ? parse_number<std::int64_t>(it->second) : std::nullopt;
    if (!result) {
      throw Failure(
          Failure::Kind::bad_response,
          fmt::format("`stats` does not report time, uptime and pid{}", check_address_hint));
    }
    return *result;
  };
  const auto version = stats.find("version");
  if (stats.contains("proxy_conn_requests") ||
      (version != stats.end() && version->second.contains("mcrouter"))) {
    throw Failure(
        Failure::Kind::bad_response,
        fmt::format("it is a proxy; use the addresses of the memcached servers behind it; {}",
                    best_effort_advice()));
  }

  reading.time = numeric_stat("time");
  reading.uptime = numeric_stat("uptime");
  reading.pid = numeric_stat("pid");
  reading.has_evicted = count_evictions(stats) > 0;
  reading.has_extstore = uses_extstore(stats);
  if (stats.contains("cmd_flush"))
    reading.flushes = static_cast<std::uint64_t>(numeric_stat("cmd_flush"));
  if (reading.time - reading.uptime <= expiry_in_the_past) {
    throw Failure(Failure::Kind::bad_response,
                  "it was started with its clock in January 1970, so released locks would not be "
                  "freed; set the clock and restart it");
  }
}

std::optional<std::int64_t> last_flush_in(Statistics settings) {
  // memcached's setting `oldest` holds the time of the last flush minus 1 s, on a clock that shows
  // the uptime plus 60 s. Subtracting 59 therefore gives the uptime at the flush.
  constexpr std::int64_t uptime_offset = 59;
  const auto oldest = parse_number<std::int64_t>(settings["oldest"]);
  if (oldest && *oldest > uptime_offset) return *oldest - uptime_offset;
  return settings["flush_enabled"] == "no" ? std::optional<std::int64_t>(0) : std::nullopt;
}

}  // namespace memcachedlock::detail
