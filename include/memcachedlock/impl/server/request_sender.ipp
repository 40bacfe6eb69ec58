// send_using_pool() borrows a Connection and enforces the timeout.
//
// A connection on which a request fails is closed, because the response may still arrive. Only
// its TLS session can outlast a timeout (net/kept_sessions.hpp).
// decide_retry() says whether the request is sent again. A retry is idempotent, because an
// extension recognizes its own value, a removal recognizes its own effect, and a request that
// creates an entry only reads.
#include "request_sender.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cassert>
#include <system_error>
#include <utility>

#include "../base/event_buffer.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

/// The retry state of one request.
struct RequestSender::RetryState {
  ConnectionPool& original_pool;
  std::string_view key;
  milliseconds max_wait;
  Clock::time_point began = Clock::now();
  ConnectionPool* pool = &original_pool;  ///< the pool for the next attempt
  bool is_first_attempt = true;
  const std::string* password = nullptr;           ///< the password sent in the last attempt
  const std::string* fallback_password = nullptr;  ///< the variant to try after a rejection
};

void RequestSender::send_using_pool(ConnectionPool& pool, std::string_view key, milliseconds limit,
                                    const Request& request, milliseconds time_queued) {
  const milliseconds max_wait = std::clamp(limit, milliseconds(1), options_.operation_timeout);
  RetryState retry{.original_pool = pool, .key = key, .max_wait = max_wait};
  if (retry.began < last_connect_timeout_.load() + ConnectionPool::pause_after_failure)
    (void)use_open_connection(retry, "no response in time; check the network and the firewall");
  for (;; retry.is_first_attempt = false) {
    const auto wait_start = retry.is_first_attempt ? retry.began - time_queued : Clock::now();
    std::optional pooled = borrow(*retry.pool, key, wait_start, max_wait);
    retry.password =
        retry.fallback_password != nullptr ? retry.fallback_password : password_.preferred_form();
    (*pooled)->set_password(*retry.password);
    if (history_.node_failures.is_any_recent()) {
      if (!pooled->was_already_open()) (*pooled)->close_with_reset();
      // An error must belong to a key of this request, and a deleted key may be on the failed node.
      (*pooled)->deleted_keys().clear();
    }

    Clock::duration latency{};
    try {
      RequestDeadline deadline = start_request_deadline(*pooled, key, max_wait);
      history_.round_trips.record_request(retry.began);
      pooled->begin(max_wait);
      const auto request_started_at = options_.observer ? Clock::now() : Clock::time_point{};
      request(**pooled);
      if (options_.observer) latency = Clock::now() - request_started_at;
      // Do not reuse a connection whose request was aborted, because a late response would be
      // mistaken for the response to the next request.
      if (deadline.end() && (*pooled)->is_open()) {
        pooled->keep();
      } else {
        pooled->keep_session();
      }
    } catch (Failure& failure) {
      if (!(*pooled)->is_connecting()) failure.phase = Failure::Phase::request;
      if (failure.kind == Failure::Kind::timeout && pooled->keep_session())
        failure.was_session_kept = true;
      remember_failure(failure);
      prepare_retry(failure, pooled, retry);
      continue;
    }

    // A request whose CAS id is not valid on this connection sends nothing. Counting it as a round
    // trip would make a slow server look fast.
    if (!(*pooled)->has_response()) return;

    // Return the connection before calling the observer, which may send a request itself.
    history_.round_trips.record_response(retry.began, is_foreground_thread());
    pooled.reset();
    notify_round_trip(options_, name_, latency);
    return;
  }
}

RequestDeadline RequestSender::start_request_deadline(
    const ConnectionPool::PooledConnection& pooled, std::string_view key,
    milliseconds max_wait) try {
  const auto connect_time = pooled.was_already_open() ? milliseconds(0) : options_.connect_timeout;
  return {*pooled, max_wait + connect_time};
} catch (const std::system_error& thread_error) {
  throw Unavailable(fmt::format("{} was not contacted: cannot create the thread that enforces "
                                "network timeouts ({}); raise the thread limit",
                                name_, thread_error.what()),
                    std::string(key), name_);
}

FailedAttempt RequestSender::describe_attempt(const Failure& failure,
                                              const ConnectionPool::PooledConnection& pooled,
                                              const RetryState& retry,
                                              Clock::duration elapsed) const {
  const bool has_outlasted_connect =
      elapsed >= std::min(options_.connect_timeout, options_.operation_timeout) &&
      history_.round_trips.last() < retry.max_wait;
  // An early response may have preceded a hang. A retry would then wait for a busy connection that
  // hangs too, and connect again, so such a response counts only if a connection is idle.
  const auto responses_count_from =
      retry.original_pool.has_idle_connection() ? retry.began : retry.began + elapsed / 2;
  return {
      .kind = failure.kind,
      .phase = failure.phase,
      .is_first_attempt = retry.is_first_attempt,
      .is_reused_connection = pooled.was_already_open(),
      .involves_earlier_release = pooled->has_unanswered_write() || failure.involves_deleted_keys,
      .has_untried_password = password_.has_two_forms() && retry.fallback_password == nullptr,
      .is_slow = is_slow_failure(elapsed),
      .had_time_to_connect = retry.max_wait == options_.operation_timeout || has_outlasted_connect,
      .is_server_responding =
          history_.round_trips.last_response_at().load() > responses_count_from};
}

void RequestSender::prepare_retry(const Failure& failure,
                                  std::optional<ConnectionPool::PooledConnection>& pooled,
                                  RetryState& retry) {
  assert(pooled.has_value());
  using Retry = RetryDecision::Retry;
  const auto now = Clock::now();
  const FailedAttempt attempt = describe_attempt(failure, *pooled, retry, now - retry.began);
  const RetryDecision decision = decide_retry(attempt);

  if (failure.kind == Failure::Kind::node_failed) {
    history_.round_trips.record_error_response();
    history_.node_failures.note_failure(now - (*pooled)->request_sent_at());
    if (decision.retry == Retry::no) throw node_error(retry.key);
  }
  if (decision.discards_idle_connections) pooled->discard_idle(failure.was_session_kept);
  if (decision.is_connect_timeout) {
    last_connect_timeout_.store(now);
    if (options_.tls) retry.pool->pause_new_connections(failure.what());
  }
  // A timeout is recorded before the connection is released, so that the next waiting thread fails
  // fast instead of timing out too.
  const bool is_timeout = failure.kind == Failure::Kind::timeout;
  if (!is_timeout) pooled.reset();

  if (decision.retry == Retry::with_other_password)
    retry.fallback_password = password_.switch_after_rejection(retry.password);
  const bool retries = decision.retry == Retry::on_open_connection
                           ? use_open_connection(retry, failure.what())
                           : decision.retry != Retry::no;
  if (retries) return;

  if (is_timeout) throw_timeout(failure, decision, retry);
  if (!attempt.is_reused_connection) throw_new_connection_failure(failure, retry.key);
  errors_.throw_error(failure, diagnose_failure(failure), retry.key);
}

bool RequestSender::use_open_connection(RetryState& retry, const char* cause) {
  for (ConnectionPool* const pool :
       {&retry.original_pool, &pools_.foreground(), &pools_.background()}) {
    if (!pool->has_open_connection()) continue;
    pool->pause_new_connections(cause);
    retry.pool = pool;
    return true;
  }
  return false;
}

/// Returns how long a request may wait for a connection. For the threads that acquire on behalf of
/// an event loop, the timeout restarts whenever the server responds to another request. The
/// application does not control how many of those threads queue up, so queuing alone must not cause
/// an error.
ConnectionWait RequestSender::wait_limit(Clock::time_point began, milliseconds length) const {
  const bool acquires_for_event_loop = Scheduler::has_role(Scheduler::Role::acquiring);
  return {began, length,
          acquires_for_event_loop ? &history_.round_trips.last_response_at() : nullptr};
}

ConnectionPool::PooledConnection RequestSender::borrow(ConnectionPool& pool, std::string_view key,
                                                       Clock::time_point began,
                                                       milliseconds limit) try {
  auto pooled = pool.borrow(wait_limit(began, limit));
  if (!pooled) throw_no_connection(pool, key, limit);
  // A new connection may have become possible only because another request timed out and closed its
  // connection while this one was waiting. Check for such a timeout again, so that this request
  // fails immediately instead of timing out too.
  if (!pooled->was_already_open()) throw_if_server_failing(key);
  return *std::move(pooled);
} catch (const Unavailable& error) {
  throw NotSent(error);
}

// Errors

void RequestSender::throw_new_connection_failure(const Failure& failure, std::string_view key) {
  const auto cause = diagnose_failure(failure);
  try {
    errors_.throw_error(failure, cause, key);
  } catch (const Error& error) {
    open_breaker(CircuitBreaker::State::refusing, error);
    throw;
  }
}

void RequestSender::remember_failure(const Failure& failure) {
  // A copied exception shares its text through a reference count that ThreadSanitizer cannot see.
  auto copy = std::make_shared<const Failure>(failure.kind, failure.what());
  const MutexLock lock(atfork_mutex);
  last_failure_.swap(copy);  // The old failure must be freed outside this mutex.
}

void RequestSender::throw_last_failure(std::string_view key) {
  const auto failure = [this] {
    const MutexLock lock(atfork_mutex);
    return last_failure_;
  }();
  assert(failure != nullptr);
  throw_new_connection_failure(*failure, key);
}

void RequestSender::throw_timeout(const Failure& failure, const RetryDecision& decision,
                                  const RetryState& retry) {
  const auto cause = diagnose_failure(failure);
  RequestTimeout timeout(errors_.unavailable(cause ? cause->text : failure.what(), retry.key));
  timeout.is_connect_timeout = decision.is_connect_timeout;
  timeout.was_session_kept = failure.was_session_kept;
  note_failure(timeout, retry.began);
  throw RequestTimeout(timeout);
}

std::optional<ServiceProblem> RequestSender::diagnose_failure(const Failure& failure) {
  const bool has_responded_before = history_.round_trips.last() > Clock::duration::zero();
  return errors_.diagnose(failure, has_responded_before);
}

void RequestSender::throw_no_connection(ConnectionPool& pool, std::string_view key,
                                        milliseconds waited) {
  errors_.throw_no_connection(key, waited, pool.shortage_since(Clock::now() - waited),
                              &pool == &pools_.foreground());
}

void RequestSender::throw_if_skipped(std::string_view key) {
  if (!history_.breaker.skips(CallerScope::current())) return;
  CallerScope::ensure_recovery_probe(server_);

  std::string message = history_.breaker.cause()->message_for(std::string(key));
  // The cause can be an earlier error from this function, which ended a slow request.
  const std::string prefix = name_ + " has not responded recently: ";
  if (history_.breaker.is_open_after_timeout() && !message.starts_with(prefix))
    message.insert(0, prefix);
  throw Unavailable(message, std::string(key), name_);
}

void RequestSender::open_breaker(CircuitBreaker::State new_state, const Error& cause) {
  if (CallerScope::current() == CallerKind::fail_closed) return;
  history_.breaker.open(new_state, cause, Clock::now(), CallerScope::current());
  CallerScope::ensure_recovery_probe(server_);
}

void RequestSender::throw_if_server_failing(std::string_view key) {
  history_.health.throw_if_shared_failure(key);
  throw_if_skipped(key);
}

void RequestSender::note_failure(const Unavailable& error, Clock::time_point began) {
  if (!is_slow_failure(Clock::now() - began)) return;
  open_breaker(CircuitBreaker::State::silent, error);
  history_.health.share_failure(error);
}

bool RequestSender::is_slow_failure(Clock::duration elapsed) const {
  return 2 * elapsed >= std::min(options_.connect_timeout, options_.operation_timeout);
}

}  // namespace memcachedlock::detail
