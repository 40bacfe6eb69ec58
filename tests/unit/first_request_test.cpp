// The first request of an attempt to acquire a lock.
#include "rules/first_request.hpp"

#include <gtest/gtest.h>

#include <vector>

namespace first_request_test {
namespace {

using enum memcachedlock::detail::Expectation;
using enum memcachedlock::detail::FirstRequest;
using enum memcachedlock::detail::LastRead;

TEST(FirstRequest, FollowsTheTable) {
  struct Case {
    const char* name;
    memcachedlock::detail::AttemptState state;
    memcachedlock::detail::FirstRequest request;
  };
  const std::vector<Case> cases{
      {"an unknown key", {}, add},
      {"a poll in the queue", {.is_in_record = true, .expectation = wait_in_queue}, read},
      {"a poll that may complete the acquire",
       {.is_in_record = true, .exposes_lease = false},
       read_with_metadata},
      {"a poll outside the queue", {.last_read = contended}, read},
      {"a full queue", {.last_read = full, .expectation = wait_in_queue}, read},
      {"a local holder", {.last_read = held_by_local_thread, .expectation = wait_in_queue}, add},
      {"room", {.expectation = room_beside_holders, .sheds_load = true}, enqueue_or_add},
      {"a queue", {.last_read = contended, .expectation = wait_in_queue}, enqueue_or_add},
      {"a queue with load shedding", {.expectation = wait_in_queue, .sheds_load = true}, enqueue}};
  for (const Case& row : cases) EXPECT_EQ(choose_first_request(row.state), row.request) << row.name;
}

}  // namespace
}  // namespace first_request_test
