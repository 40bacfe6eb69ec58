// Which server a majority lock leaves out.
#include "cluster/lagging_replica.hpp"

#include <gtest/gtest.h>

#include <vector>

namespace lagging_replica_test {
namespace {

using namespace std::chrono_literals;
using memcachedlock::detail::ServerLag;

TEST(LaggingReplica, IsTheOnlyServerThatIsFarBehind) {
  struct Case {
    const char* name;
    std::array<ServerLag, 3> lags;
    bool is_first_left_out;
  };
  const std::vector<Case> cases{
      {"new client", {}, false},
      {"jitter", {{{12ms}, {1ms}, {1ms}}}, false},
      {"one slow", {{{13ms}, {1ms}, {1ms}}}, true},
      {"distant client", {{{90ms}, {40ms}, {40ms}}}, false},
      {"two slow", {{{100ms}, {60ms}, {1ms}}}, false},
      {"one failed and one slow", {{{1h}, {40ms}, {1ms}}}, true},
      {"two failed", {{{1h}, {1h}, {1ms}}}, false},
      {"just recovered", {{{1ms, true}, {1ms}, {1ms}}}, true},
      {"one slow and one just recovered", {{{50ms}, {1ms, true}, {1ms}}}, true},
      {"paused client", {{{1ms, true}, {1ms, true}, {1ms}}}, false}};
  for (const Case& one : cases) {
    std::array<std::size_t, 3> ranks{0, 1, 2};
    do {
      std::array<ServerLag, 3> lags;
      for (std::size_t index = 0; index < 3; ++index) lags.at(ranks.at(index)) = one.lags.at(index);
      EXPECT_EQ(memcachedlock::detail::choose_lagging_rank(lags),
                one.is_first_left_out ? std::optional(ranks[0]) : std::nullopt)
          << one.name;
    } while (std::ranges::next_permutation(ranks).found);
  }
}

TEST(LaggingReplica, HasNotStalledMerelyBecauseItsFirstResponsesAreSlow) {
  using memcachedlock::detail::Clock;
  memcachedlock::detail::RoundTripTimes times;
  for (const auto duration : {1000ms, 200ms, 60'000ms}) {
    EXPECT_FALSE(times.has_stalled_recently());
    times.record_response(Clock::now() - duration, /*is_foreground_thread=*/true);
  }
  EXPECT_TRUE(times.has_stalled_recently());
}

}  // namespace
}  // namespace lagging_replica_test
