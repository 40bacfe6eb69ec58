// Decides what happens after one attempt of a request has failed. The decision is a pure function,
// so it reads no clock and touches no connection.
#pragma once

#include "../base/failure.hpp"

namespace memcachedlock::detail {

struct FailedAttempt {
  Failure::Kind kind;
  Failure::Phase phase = Failure::Phase::request;
  bool is_first_attempt = true;
  bool is_reused_connection = false;
  /// See Connection::has_unanswered_write() and Failure::involves_deleted_keys.
  bool involves_earlier_release = false;
  bool has_untried_password = false;  ///< See Password.
  bool is_slow = false;               ///< See RequestSender::is_slow_failure().
  /// False if a slow server may merely have exceeded the shortened timeout of a background request.
  bool had_time_to_connect = true;
  /// Whether another connection got a response during the wait, or during its second half if no
  /// connection is idle.
  bool is_server_responding = false;
};

struct RetryDecision {
  /// `on_open_connection` fails like `no` if neither pool has an open connection.
  enum class Retry { no, on_any_connection, with_other_password, on_open_connection };
  Retry retry = Retry::no;
  bool discards_idle_connections = false;
  /// Whether only new connections seem to time out, which says nothing about the open ones.
  bool is_connect_timeout = false;

  friend bool operator==(const RetryDecision&, const RetryDecision&) = default;
};

[[nodiscard]] constexpr RetryDecision decide_retry(const FailedAttempt& attempt) {
  using Kind = Failure::Kind;
  using enum RetryDecision::Retry;

  // memcached's own proxy reports a failure even for a `noreply` write, and one deleted key
  // on a failed node fails a whole read. The error may then belong to an earlier release, and the
  // idle connections may be in the same state.
  if (attempt.kind == Kind::node_failed)
    return {attempt.involves_earlier_release ? on_any_connection : no,
            attempt.involves_earlier_release};

  // If a working connection fails, the idle ones are probably broken too.
  const bool discards_idle = attempt.is_reused_connection && attempt.kind != Kind::bad_response;

  // A server that was silent throughout the wait must cost only one timeout. A command that was
  // sent is not repeated, because it may still be executed, or may have reached a hung node behind
  // a proxy.
  if (attempt.kind == Kind::timeout) {
    const bool is_connect_timeout =
        attempt.phase != Failure::Phase::request && attempt.had_time_to_connect;
    const bool retries =
        is_connect_timeout && attempt.is_first_attempt && attempt.is_server_responding;
    return {retries ? on_open_connection : no, discards_idle, is_connect_timeout};
  }

  if (attempt.kind == Kind::auth_failed && attempt.has_untried_password)
    return {with_other_password, discards_idle};

  // memcached or a firewall has usually closed the connection while it was idle.
  if (attempt.is_reused_connection) {
    const bool retries = attempt.kind == Kind::disconnected && attempt.is_first_attempt;
    return {retries ? on_any_connection : no, discards_idle};
  }

  // memcached may be at its connection limit, or this process exiting or out of file descriptors.
  return {attempt.is_slow ? no : on_open_connection};
}

}  // namespace memcachedlock::detail
