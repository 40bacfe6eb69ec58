// RequestSender sends any request to one memcached, and handles its failure.
#pragma once

#include <atomic>
#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <string_view>
#include <type_traits>

#include "../connection/password.hpp"
#include "../connection/request_deadline.hpp"
#include "../platform/atfork_mutex.hpp"
#include "health.hpp"
#include "node_failures.hpp"
#include "request_errors.hpp"
#include "request_scopes.hpp"
#include "retry_decision.hpp"
#include "round_trip_times.hpp"
#include "server_pools.hpp"

namespace memcachedlock::detail {

/// As a request's `limit`, means that only ClientOptions::operation_timeout applies.
constexpr auto no_limit = std::chrono::milliseconds::max();

/// Where a RequestSender records how its requests went. The Server owns these objects.
struct RequestHistory {
  RoundTripTimes& round_trips;
  ServerHealth& health;
  NodeFailures& node_failures;
  CircuitBreaker& breaker;
};

/// Every request is subject to the timeouts in ClientOptions, and on failure throws Unavailable or
/// ServerError with the key and the server. If an idle connection turns out to be closed, the
/// request is retried on another connection, so every request must be safe to send twice.
///
/// Thread-safe.
class RequestSender {
 public:
  /// Keeps references to its arguments. `server` is only passed on to the recovery probe.
  RequestSender(Server& server, const ServerAddress& address, const std::string& name,
                const ClientOptions& options, ServerPools& pools, RequestHistory history)
      : server_(server),
        name_(name),
        options_(options),
        pools_(pools),
        history_(history),
        errors_(address, name, options) {}

  /// Calls `request(connection)` on a pooled connection and returns its result. `request` is called
  /// again if the request is retried. `key` appears only in errors.
  template <class F>
  auto execute(std::string_view key, const F& request, std::chrono::milliseconds limit = no_limit) {
    std::invoke_result_t<const F&, Connection&> response{};
    const Request store_response = [&](Connection& connection) {
      response = std::invoke(request, connection);
    };
    send_tracking_failures(
        key, [&] { send_using_pool(pools_.of_this_thread(), key, limit, store_response); });
    return response;
  }

  // The two halves of execute(), for callers that queue their requests in between.

  /// Calls `send`, unless recent failures mean that the request should fail immediately. Records
  /// the outcome in the circuit breaker and in ServerHealth.
  template <class Send>
  void send_tracking_failures(std::string_view key, const Send& send) {
    throw_if_server_failing(key);

    const auto began = Clock::now();
    try {
      send();
      history_.breaker.count_response();
      history_.health.clear_shared_failure();
    } catch (const NodeUnavailable&) {
      throw;  // The server itself has responded.
    } catch (const Unavailable& error) {
      history_.breaker.count_failure();
      note_failure(error, began);
      throw;
    }
  }
  using Request = std::function<void(Connection&)>;
  /// Sends the request over a connection from `pool`, with retries. `time_queued` is how long the
  /// caller has already waited, which counts against the wait for a connection.
  void send_using_pool(ConnectionPool& pool, std::string_view key, std::chrono::milliseconds limit,
                       const Request& request, std::chrono::milliseconds time_queued = {});
  [[nodiscard]] ConnectionWait wait_limit(Clock::time_point began,
                                          std::chrono::milliseconds length) const;
  [[noreturn]] void throw_no_connection(ConnectionPool& pool, std::string_view key,
                                        std::chrono::milliseconds waited);

  /// Throws if an earlier queued request has timed out (health.hpp) or the circuit breaker is open
  /// for this caller.
  void throw_if_server_failing(std::string_view key);
  /// Opens the circuit breaker and starts the background probe that detects recovery. Does nothing
  /// if the calling thread is a fail-closed caller, which cannot start a probe.
  /// read_peer_metadata() bypasses this function and opens breaker() directly.
  void open_breaker(CircuitBreaker::State new_state, const Error& cause);
  /// Throws Unavailable if the circuit breaker is open and this kind of caller (see CallerKind)
  /// should skip the server.
  void throw_if_skipped(std::string_view key);
  /// Whether a request that failed after `elapsed` was slow enough that other requests should fail
  /// fast instead of waiting as long.
  [[nodiscard]] bool is_slow_failure(Clock::duration elapsed) const;
  /// Reports the last failure of any request, for a write that keeps failing although its retries,
  /// which only read, succeed. Requires that a request has failed.
  [[noreturn]] void throw_last_failure(std::string_view key);
  /// Returns the error that reports a failed node behind a proxy.
  [[nodiscard]] NodeUnavailable node_error(std::string_view key) const {
    return NodeUnavailable(errors_.unavailable(node_failed_message, key));
  }

 private:
  /// If the request took long to fail, opens the circuit breaker and makes queued requests fail
  /// with the same error, so that they do not wait as long.
  void note_failure(const Unavailable& error, Clock::time_point began);

  RequestDeadline start_request_deadline(const ConnectionPool::PooledConnection& pooled,
                                         std::string_view key, std::chrono::milliseconds max_wait);
  struct RetryState;
  /// Closes the failed connection. Throws unless the request may be retried.
  void prepare_retry(const Failure& failure,
                     std::optional<ConnectionPool::PooledConnection>& pooled, RetryState& retry);
  /// Directs the next attempt to an open connection of either pool. Returns false if there is none.
  bool use_open_connection(RetryState& retry, const char* cause);
  [[nodiscard]] FailedAttempt describe_attempt(const Failure& failure,
                                               const ConnectionPool::PooledConnection& pooled,
                                               const RetryState& retry,
                                               Clock::duration elapsed) const;
  void remember_failure(const Failure& failure);
  [[noreturn]] void throw_new_connection_failure(const Failure& failure, std::string_view key);
  [[noreturn]] void throw_timeout(const Failure& failure, const RetryDecision& decision,
                                  const RetryState& retry);

  ConnectionPool::PooledConnection borrow(ConnectionPool& pool, std::string_view key,
                                          Clock::time_point began, std::chrono::milliseconds limit);
  [[nodiscard]] std::optional<ServiceProblem> diagnose_failure(const Failure& failure);

  Server& server_;
  const std::string& name_;
  const ClientOptions& options_;
  ServerPools& pools_;
  const RequestHistory history_;
  const RequestErrors errors_;
  Password password_{options_.sasl_password};
  std::atomic<Clock::time_point> last_connect_timeout_{Clock::time_point::min()};
  std::shared_ptr<const Failure> last_failure_ MCL_GUARDED_BY(atfork_mutex);
};

}  // namespace memcachedlock::detail
