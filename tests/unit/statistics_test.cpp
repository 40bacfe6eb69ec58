// Interpreting the response to `stats`.
#include "connection/statistics.hpp"

#include <gtest/gtest.h>

namespace statistics_test {
namespace {

using memcachedlock::detail::ClockReading, memcachedlock::detail::Statistics;

bool shows_eviction(Statistics stats) {
  stats.insert({{"time", "1800000000"}, {"uptime", "60"}, {"pid", "1"}});
  ClockReading reading;
  fill_in_from_statistics(reading, stats);
  return reading.has_evicted;
}

TEST(Statistics, CountItemsThatExtstoreDropsAsEvictions) {
  EXPECT_FALSE(shows_eviction({}));
  EXPECT_FALSE(shows_eviction({{"evictions", "0"}, {"extstore_objects_evicted", "0"}}));
  EXPECT_TRUE(shows_eviction({{"evictions", "3"}}));
  EXPECT_TRUE(shows_eviction({{"evictions", "0"}, {"extstore_objects_evicted", "3"}}));
}

}  // namespace
}  // namespace statistics_test
