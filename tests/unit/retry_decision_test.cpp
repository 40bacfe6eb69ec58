// What happens after an attempt of a request has failed.
#include "server/retry_decision.hpp"

#include <gtest/gtest.h>

#include <vector>

namespace memcachedlock::detail::retry_decision_test {
namespace {

TEST(RetryDecision, FollowsTheTable) {
  using enum Failure::Kind;
  using enum RetryDecision::Retry;
  using Phase = Failure::Phase;
  struct Case {
    const char* name;
    FailedAttempt attempt;
    RetryDecision expected;
  };
  const RetryDecision fail;
  const RetryDecision fail_and_discard{.discards_idle_connections = true};
  const RetryDecision reconnect{.retry = on_any_connection, .discards_idle_connections = true};
  const RetryDecision fail_to_connect{.is_connect_timeout = true};
  const std::vector<Case> cases{
      {"failed node", {.kind = node_failed, .is_reused_connection = true}, fail},
      {"stray node error", {.kind = node_failed, .involves_earlier_release = true}, reconnect},
      {"closed while idle", {.kind = disconnected, .is_reused_connection = true}, reconnect},
      {"closed twice",
       {.kind = disconnected, .is_first_attempt = false, .is_reused_connection = true},
       fail_and_discard},
      {"bad response", {.kind = bad_response, .is_reused_connection = true}, fail},
      {"hung request",
       {.kind = timeout, .is_reused_connection = true, .is_server_responding = true},
       fail_and_discard},
      {"hung first request", {.kind = timeout, .is_server_responding = true}, fail},
      {"hung server", {.kind = timeout, .phase = Phase::connect}, fail_to_connect},
      {"hung handshake", {.kind = timeout, .phase = Phase::handshake}, fail_to_connect},
      {"lost SYN",
       {.kind = timeout, .phase = Phase::connect, .is_server_responding = true},
       {.retry = on_open_connection, .is_connect_timeout = true}},
      {"second lost SYN",
       {.kind = timeout,
        .phase = Phase::connect,
        .is_first_attempt = false,
        .is_server_responding = true},
       fail_to_connect},
      {"shortened timeout",
       {.kind = timeout,
        .phase = Phase::connect,
        .had_time_to_connect = false,
        .is_server_responding = true},
       fail},
      {"password with a newline",
       {.kind = auth_failed, .has_untried_password = true},
       {with_other_password}},
      {"wrong password", {.kind = auth_failed}, {on_open_connection}},
      {"connection limit",
       {.kind = connection_rejected, .has_untried_password = true},
       {on_open_connection}},
      {"slow rejection", {.kind = connection_rejected, .is_slow = true}, fail}};
  for (const Case& one : cases) EXPECT_EQ(decide_retry(one.attempt), one.expected) << one.name;
}

}  // namespace
}  // namespace memcachedlock::detail::retry_decision_test
