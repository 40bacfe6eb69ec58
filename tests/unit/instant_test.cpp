// The expiry times that cover a lease by the server's clock.
#include "rules/instant.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::instant_test {
namespace {

TEST(ServerTime, ExpiresNoEarlierThanTheLease) {
  struct Case {
    const char* name;
    std::chrono::milliseconds now;
    std::chrono::milliseconds lease;
    std::int64_t expiry;
    std::int64_t end;
  };
  constexpr std::chrono::seconds now(start);
  constexpr std::chrono::seconds last_absolute_time(max_absolute_expiry);
  const std::vector<Case> cases{
      {"rounded up", now, 1ms, start + 1, start + 1},
      {"within a second", now + 500ms, 499ms, start + 1, start + 1},
      {"drift crosses a second", now, 10s, start + 11, start + 11},
      {"drift of a long lease", now, 10'000s, start + 10'010, start + 10'010},
      {"a TTL from 2038 on", last_absolute_time, 10s, 11, 0}};
  for (const Case& row : cases) {
    const ServerTime time{row.now};
    EXPECT_EQ(time.expiry(row.lease), row.expiry) << row.name;
    EXPECT_EQ(time.lease_end_time(row.lease), row.end) << row.name;
  }
}

TEST(ServerTime, NeverOverstatesTheTimeLeft) {
  EXPECT_EQ(at(1ms).server.time_left(start + 10), 9s);
  EXPECT_EQ(at(11s).server.time_left(start + 10), 0s);
}

}  // namespace
}  // namespace holder_fixture::instant_test
