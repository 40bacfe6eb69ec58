#include "instant.hpp"

#include <algorithm>

#include "../base/max_ttl.hpp"

namespace memcachedlock::detail {

std::int64_t ServerTime::seconds() const {
  return std::chrono::ceil<std::chrono::seconds>(since_1970).count();
}

/// The expiry is absolute, because memcached adds a TTL to its own clock, which lags after a
/// suspension. Rounding up and an allowance of 0.1% for drift keep it after the holder's own
/// deadline.
std::time_t ServerTime::expiry(std::chrono::milliseconds lease) const {
  const std::int64_t time = ServerTime{since_1970 + with_clock_drift(lease)}.seconds();
  if (time <= max_absolute_expiry) return static_cast<std::time_t>(time);
  // From 2038 on, the expiry must be a TTL, which a suspension of the server can shorten.
  return static_cast<std::time_t>(std::chrono::ceil<std::chrono::seconds>(lease).count() + 1);
}

std::int64_t ServerTime::lease_end_time(std::chrono::milliseconds lease) const {
  const std::time_t end = expiry(lease);
  return end > max_ttl.count() ? end : 0;
}

std::chrono::seconds ServerTime::time_left(std::int64_t end) const {
  return std::chrono::seconds(std::max<std::int64_t>(end - seconds(), 0));
}

}  // namespace memcachedlock::detail
