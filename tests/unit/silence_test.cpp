// Silence: requests to a server that does not answer share one wait, instead of one wait each.
#include "server/silence.hpp"

#include <gtest/gtest.h>

#include <string>

#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {
namespace {

using namespace std::chrono_literals;

/// Returns the error that a request shares, or "" if it may be sent.
std::string shared_with(const Silence& silence, Clock::time_point wanted, Served how) {
  const WantedSince since(wanted, how);
  try {
    silence.throw_if_shared("other");
    return "";
  } catch (const Unavailable& error) {
    EXPECT_EQ(error.server(), "server");
    return error.what();
  }
}

TEST(Silences, FailRequestsMadeBeforeTheServerAnsweredAgain) {
  Silence silence;
  const auto before = Clock::now() - 1ms;
  EXPECT_EQ(shared_with(silence, before, Served::by_first), "");
  {
    const WantedSince since(before, Served::by_first);
    silence.share(Unavailable("no answer (key \"one\")", "one", "server"));
  }
  EXPECT_EQ(shared_with(silence, Clock::now() + 1ms, Served::by_first), "");
  EXPECT_EQ(shared_with(silence, before, Served::by_one_thread), "");
  EXPECT_NO_THROW(silence.throw_if_shared("other"));
  EXPECT_TRUE(
      shared_with(silence, before, Served::by_first).ends_with("no answer (key \"other\")"));
  silence.end_sharing();
  EXPECT_EQ(shared_with(silence, before, Served::by_first), "");
}

TEST(Silences, AreSharedAsTheInnermostWantedSinceSays) {
  Silence silence;
  const WantedSince outer(Clock::now() - 1ms, Served::by_first);
  silence.share(Unavailable("no answer", "key", "server"));
  {
    const WantedSince inner(Clock::now() - 1ms, Served::by_one_thread);
    EXPECT_NO_THROW(silence.throw_if_shared("key"));
  }
  EXPECT_THROW(silence.throw_if_shared("key"), Unavailable);
}

}  // namespace
}  // namespace memcachedlock::detail
