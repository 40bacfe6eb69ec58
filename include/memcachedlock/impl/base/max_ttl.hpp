// memcached's limit on relative expiry times, from which the library's limits on durations follow.
#pragma once

#include <chrono>

namespace memcachedlock::detail {

/// memcached interprets a higher expiry as an absolute time.
inline constexpr std::chrono::seconds max_ttl = std::chrono::days(30);

}  // namespace memcachedlock::detail
