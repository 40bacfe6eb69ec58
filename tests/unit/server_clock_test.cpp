// ServerClock: what a client knows of a server's clock. An expiry must never be too early, and a
// time counts as past only if it surely is.
#include "connection/server_clock.hpp"

#include <gtest/gtest.h>

#include <utility>
#include <vector>

namespace memcachedlock::detail {
namespace {

using namespace std::chrono_literals;

ClockReading reading(std::int64_t time, Clock::time_point sent_at, std::int64_t uptime = 1'000) {
  ClockReading result;
  result.time = time;
  result.uptime = uptime;
  result.pid = 42;
  result.sent_at = result.received_at = sent_at;
  return result;
}

constexpr std::int64_t long_ago = 1'000'000;  // far from this host's wall clock

// Each new connection reads the clock, but only a reading that is due looks for a flush.
TEST(ServerClocks, AReadingInBetweenDoesNotPutOffTheNextOne) {
  ServerClock clock;
  const auto now = Clock::now();
  EXPECT_TRUE(clock.add(reading(long_ago, now)));
  EXPECT_TRUE(clock.add(reading(long_ago + 1, now + 1s, 1'001)));
  EXPECT_FALSE(clock.add(reading(long_ago + 15, now + 15s, 1'015)));
  EXPECT_TRUE(clock.add(reading(long_ago + 21, now + 21s, 1'021)));
}

TEST(ServerClocks, AnExpiryIsNoEarlierThanTheLease) {
  ServerClock clock;
  const auto now = Clock::now();
  EXPECT_TRUE(clock.needs_reading(now));
  clock.add(reading(long_ago, now));
  EXPECT_FALSE(clock.needs_reading(now));
  EXPECT_TRUE(clock.needs_reading(now + 1s));
  EXPECT_GE(clock.expiry(10s), long_ago + 12);
  EXPECT_LE(clock.expiry(10s), long_ago + 14);
  EXPECT_GE(clock.expiry(1'000'000s), long_ago + 1'001'000);  // the server's clock may run faster
}

TEST(ServerClocks, TheHighestOfTheLastReadingsCounts) {
  ServerClock clock;
  const auto now = Clock::now();
  clock.add(reading(long_ago, now - 30s));
  const auto before = clock.expiry(10s);
  clock.add(reading(long_ago + 25, now - 1s, 1'025));  // its clock has stood still for 4 s
  EXPECT_EQ(clock.expiry(10s), before);
  clock.add(reading(long_ago + 40, now, 1'040));
  EXPECT_GT(clock.expiry(10s), before);
  clock.add(reading(long_ago, now - 10s));  // an answer that comes late
  EXPECT_GT(clock.expiry(10s), before);
}

/// Returns the server's estimated time after these readings, of which the last one is taken now.
/// Each reading is a pair of our time and the server's, in seconds.
std::int64_t estimate_after(const std::vector<std::pair<int, int>>& readings) {
  ServerClock clock;
  const auto start = Clock::now() - std::chrono::seconds(readings.back().first);
  for (const auto& [ours, theirs] : readings)
    clock.add(reading(long_ago + theirs, start + std::chrono::seconds(ours), 1'000 + theirs));
  return clock.max_current_time() - long_ago;
}

TEST(ServerClocks, KeepTheirOffsetWhileTheServersClockStandsStill) {
  EXPECT_GE(estimate_after({{0, 0}, {70, 10}, {140, 10}, {210, 10}, {9'000, 10}}), 9'002);
  EXPECT_GE(estimate_after({{0, 0}, {70, 10}, {140, 80}, {210, 150}}), 212);
  EXPECT_GE(estimate_after({{0, 0}, {9'000, 8'900}}), 9'002);
}

// A server that resumes at 63 s serves a later request before it updates its clock, and an earlier
// one afterward.
TEST(ServerClocks, KeepTheirOffsetIfReadingsAreServedOutOfOrder) {
  EXPECT_GE(estimate_after({{0, 0}, {60, 63}, {61, 0}}), 63);
  EXPECT_GE(estimate_after({{0, 0}, {60, 63}, {61, 0}, {62, 0}}), 64);
}

TEST(ServerClocks, KeepTheirOffsetIfTheClockLagsBeforeAndAfterAnIdlePeriod) {
  EXPECT_GE(estimate_after({{0, 0}, {20, 10}, {9'000, 8'990}}), 9'002);
  EXPECT_GE(estimate_after({{0, 0}, {9'000, 8'990}, {9'020, 9'010}}), 9'022);
}

TEST(ServerClocks, FollowAClockThatHasFallenBehindPermanently) {
  EXPECT_LE(estimate_after({{0, 0}, {3'600, 10}, {3'601, 11}}), 16);
  EXPECT_LE(estimate_after({{0, 0}, {20'000, 19'980}, {40'000, 39'960}, {60'000, 59'940}}), 59'965);
}

TEST(ServerClocks, ARestartBeginsAnew) {
  ServerClock clock;
  const auto now = Clock::now();
  clock.add(reading(long_ago + 500, now - 1s));
  clock.add(reading(long_ago, now, 2));
  EXPECT_LE(clock.expiry(10s), long_ago + 14);
}

TEST(ServerClocks, AfterTheEndOfTheTextProtocolsTimesItIsATtl) {
  ServerClock clock;
  clock.add(reading(2'147'483'640, Clock::now()));
  EXPECT_EQ(clock.expiry(10s), 11);
}

TEST(ServerClocks, ATimeBeforeTheLastReadingIsPast) {
  ServerClock clock;
  EXPECT_FALSE(clock.seems_expired(0));
  clock.add(reading(long_ago, Clock::now() - 10s));
  EXPECT_TRUE(clock.seems_expired(long_ago + 10));
  EXPECT_FALSE(clock.seems_expired(long_ago + 15));
  EXPECT_FALSE(clock.seems_expired(std::int64_t{1} << 40U));  // a record may contain any number
}

TEST(ServerClocks, TheTimeIsNoLaterThanItsBound) {
  ServerClock clock;
  const auto now = Clock::now();
  clock.add(reading(long_ago, now));
  EXPECT_GE(clock.max_current_time(), long_ago + 2);
  EXPECT_LE(clock.max_current_time(), long_ago + 4);
}

TEST(ServerClocks, LaterStartsHaveHigherNumbers) {
  const auto number = [](std::int64_t time, std::int64_t uptime, std::int64_t pid) {
    ClockReading result;
    result.time = time;
    result.uptime = uptime;
    result.pid = pid;
    return result.incarnation();
  };
  EXPECT_EQ(number(1'000, 10, 5), number(1'500, 510, 5));
  EXPECT_LT(number(1'000, 10, 5), number(1'000, 9, 1));
  EXPECT_LT(number(1'000, 10, 5), number(1'000, 10, 6));
  EXPECT_GT(number(1'000, 10, 0), 0U);
  EXPECT_EQ(number(-5, 10, 0), 0U);
}

// In a container memcached is process 1 at each start. So only the client's wall clock tells two
// starts within a second apart.
TEST(ServerClocks, TellTwoStartsWithinASecondApart) {
  ClockReading first = reading(long_ago, Clock::now(), 0);
  first.pid = 1;
  first.wall_received_at =
      std::chrono::system_clock::time_point(std::chrono::seconds(long_ago)) + 200ms;
  ClockReading second = first;
  second.wall_received_at += 300ms;
  EXPECT_LT(first.time_based_fencing_epoch(), second.time_based_fencing_epoch());
  second = first;
  second.pid = 2;
  second.wall_received_at -= 100ms;  // the wall clock of another host
  EXPECT_LT(first.time_based_fencing_epoch(), second.time_based_fencing_epoch());
  ClockReading next = first;
  ++next.time;
  first.pid = (1 << 22) - 1;
  first.wall_received_at += std::chrono::hours(1);
  EXPECT_LT(first.time_based_fencing_epoch(), next.time_based_fencing_epoch());
}

}  // namespace
}  // namespace memcachedlock::detail
