// ServerHealth: requests to a server that does not answer share one wait, instead of one wait each.
#include "server/health.hpp"

#include <gtest/gtest.h>

#include <string>

#include "memcachedlock/error.hpp"
#include "server/request_scopes.hpp"

namespace memcachedlock::detail {
namespace {

using namespace std::chrono_literals;

/// Returns the error that a request shares, or "" if it may be sent.
std::string shared_with(const ServerHealth& health, Clock::time_point wanted) {
  const FailFastScope since(wanted);
  try {
    health.throw_if_shared_failure("other");
    return "";
  } catch (const Unavailable& error) {
    EXPECT_EQ(error.server(), "server");
    return error.what();
  }
}

TEST(Silences, FailRequestsMadeBeforeTheServerAnsweredAgain) {
  ServerHealth health;
  const auto before = Clock::now() - 1ms;
  EXPECT_EQ(shared_with(health, before), "");
  {
    const FailFastScope since(before);
    health.share_failure(Unavailable("no answer (key \"one\")", "one", "server"));
  }
  EXPECT_EQ(shared_with(health, Clock::now() + 1ms), "");
  EXPECT_NO_THROW(health.throw_if_shared_failure("other"));
  EXPECT_TRUE(shared_with(health, before).ends_with("no answer (key \"other\")"));
  health.clear_shared_failure();
  EXPECT_EQ(shared_with(health, before), "");
}

TEST(Silences, AreSharedAsTheInnermostWantedSinceSays) {
  ServerHealth health;
  const FailFastScope outer(Clock::now() - 1ms);
  health.share_failure(Unavailable("no answer", "key", "server"));
  {
    const FailFastScope inner(Clock::now() + 1ms);
    EXPECT_NO_THROW(health.throw_if_shared_failure("key"));
  }
  EXPECT_THROW(health.throw_if_shared_failure("key"), Unavailable);
}

}  // namespace
}  // namespace memcachedlock::detail
