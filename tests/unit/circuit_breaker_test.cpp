// The states of a CircuitBreaker, and which callers skip the server in each.
#include "server/circuit_breaker.hpp"

#include <gtest/gtest.h>

namespace circuit_breaker_test {
namespace {

using namespace std::chrono_literals;
using memcachedlock::detail::CallerKind;
using memcachedlock::detail::CircuitBreaker;
using memcachedlock::detail::Clock;
using State = CircuitBreaker::State;
using Result = CircuitBreaker::ProbeResult;

class Breaker : public testing::Test {
 protected:
  void fail(State why = State::silent) {
    breaker.count_failure();
    breaker.open(why, memcachedlock::Unavailable("the cause"), now += 1ms, CallerKind::fail_open);
  }
  State probe(Result result = Result::fast) {
    now += 10ms;
    breaker.note_probe(result, now, now);
    return breaker.state(now);
  }
  /// Returns for how many milliseconds the server is skipped after its first good probe.
  int probation() {
    int time = 0;
    while (probe() != State::closed) time += 10;
    return time;
  }

  CircuitBreaker breaker{"server", 1h};
  Clock::time_point now = Clock::now();
};

TEST_F(Breaker, LetsMajoritiesSkipOnlyASilentServer) {
  EXPECT_FALSE(breaker.skips(CallerKind::fail_open));
  for (const State why : {State::silent, State::refusing, State::slow}) {
    breaker.close();
    fail(why);
    EXPECT_TRUE(breaker.skips(CallerKind::fail_open));
    EXPECT_EQ(breaker.skips(CallerKind::quorum), why == State::silent);
    EXPECT_EQ(breaker.skips(CallerKind::spare), why != State::slow);
    EXPECT_FALSE(breaker.skips(CallerKind::fail_closed) || breaker.skips(CallerKind::probe));
  }
  EXPECT_TRUE(breaker.cause()->what.ends_with("the cause"));
  EXPECT_EQ(probe(), State::half_open);
  EXPECT_TRUE(breaker.skips(CallerKind::fail_open));
  EXPECT_FALSE(breaker.skips(CallerKind::quorum));
}

TEST_F(Breaker, ClosesSoonIfTheCallerStartsNoProbe) {
  fail();
  breaker.close();
  breaker.open(State::silent, memcachedlock::Unavailable("cause"), now, CallerKind::fail_closed);
  EXPECT_EQ(breaker.state(now + 4s), State::silent);
  EXPECT_EQ(breaker.state(now + 5s), State::closed);
  fail();
  breaker.open(State::silent, memcachedlock::Unavailable("cause"), now, CallerKind::fail_closed);
  EXPECT_EQ(breaker.state(now + 5s), State::silent);
}

TEST_F(Breaker, AsksForALongerProofAfterEachRelapse) {
  for (const int expected : {0, 200, 400, 800, 1'500, 1'500}) {
    fail();
    EXPECT_EQ(probation(), expected);
  }
  now += 3s;
  fail();
  EXPECT_EQ(probation(), 0);
}

TEST_F(Breaker, TakesARareFailureForNoRelapse) {
  for (int round = 0; round < 3; ++round) {
    for (int request = 0; request < 100; ++request) breaker.count_response();
    fail();
    EXPECT_EQ(probation(), 0);
  }
}

TEST_F(Breaker, BeginsAProbationAnewAfterAFailedProbe) {
  fail();
  probe();
  fail();
  EXPECT_EQ(probe(), State::half_open);

  const auto began = now += 100ms;
  fail();
  breaker.note_probe(Result::fast, began, now);
  EXPECT_EQ(breaker.state(now), State::silent);
  EXPECT_EQ(probation(), 200);
}

TEST_F(Breaker, ClosesWithoutNewsOrIfTheServerIsKnownToBeBack) {
  fail();
  EXPECT_EQ(breaker.state(now + 59min), State::silent);
  EXPECT_EQ(breaker.state(now + 1h), State::closed);
  fail();
  CircuitBreaker::close_all("server");
  EXPECT_EQ(breaker.state(now), State::closed);
}

TEST_F(Breaker, NeedsAFastProbeOnlyIfTheServerWasSlow) {
  fail();
  EXPECT_EQ(probe(Result::failed), State::silent);
  EXPECT_EQ(probe(Result::slow), State::closed);
  fail(State::slow);
  EXPECT_EQ(probe(Result::slow), State::slow);
  EXPECT_EQ(probe(Result::fast), State::half_open);
}

TEST_F(Breaker, IsNotReopenedByAProbe) {
  fail();
  CircuitBreaker::close_all("server");
  breaker.open(State::refusing, memcachedlock::Unavailable("late"), now, CallerKind::probe);
  EXPECT_EQ(breaker.state(now), State::closed);
}

TEST_F(Breaker, BacksOffItsProbesOnlyWhileTheServerRefuses) {
  fail(State::refusing);
  probe(Result::failed);
  EXPECT_EQ(breaker.next_probe_at() - now, 20ms);
  now += 2s;
  probe(Result::failed);
  EXPECT_EQ(breaker.next_probe_at() - now, 250ms);
  fail(State::silent);
  probe(Result::failed);
  EXPECT_EQ(breaker.next_probe_at() - now, 20ms);
}

TEST_F(Breaker, DelaysTheFirstProbeAfterAServerError) {
  breaker.open(State::refusing, memcachedlock::ServerError("full"), now, CallerKind::fail_open);
  EXPECT_EQ(breaker.next_probe_at() - now, 250ms);
}

}  // namespace
}  // namespace circuit_breaker_test
