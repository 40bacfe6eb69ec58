// What a client remembers about the items behind a proxy with a failed node.
#include "server/node_failures.hpp"

#include <gtest/gtest.h>

namespace node_failures_test {
namespace {

using memcachedlock::detail::Clock;
using memcachedlock::detail::NodeFailures;

TEST(NodeFailures, RemembersABoundedNumberOfItems) {
  const auto failures = std::make_shared<NodeFailures>(
      memcachedlock::ServerAddress{"/nonexistent/socket", 0}, memcachedlock::ClientOptions{});
  failures->note_failure(std::chrono::hours(1));
  constexpr std::size_t limit = NodeFailures::max_remembered_items;
  for (std::size_t number = 0; number <= limit; ++number) {
    const std::string item = std::to_string(number);
    failures->note_failed_items({&item, 1}, {});
  }

  const auto is_remembered = [&](std::size_t number) {
    return failures->decide_background_request(std::to_string(number), Clock::time_point::max()) ==
           NodeFailures::Verdict::node_has_failed;
  };
  EXPECT_FALSE(is_remembered(0));
  EXPECT_TRUE(is_remembered(limit / 2));
  EXPECT_TRUE(is_remembered(limit));
}

}  // namespace
}  // namespace node_failures_test
