// Decides whether callers that can proceed without a server stop sending requests to it.
//
// A fail-open caller may run without its lock, a fail-closed caller may not, and a quorum caller
// needs only a majority of the servers. A probe is a background request that tests whether the
// server has recovered.
//
// RequestSender consults the breaker before each request, and reports most failures through
// its open_breaker(), which ignores those of fail-closed callers. Only
// read_peer_metadata() in cluster/other_servers.ipp opens the breaker directly, for any caller.
// Fail-open and quorum callers start a background task that sends the probes
// (cluster/server_poller.ipp).
#pragma once

#include <atomic>
#include <chrono>
#include <memory>
#include <string>

#include "../base/failure.hpp"
#include "../platform/clock.hpp"
#include "../platform/fork_guarded.hpp"

namespace memcachedlock::detail {

/// How much the caller of a request needs the server.
enum class CallerKind {
  fail_closed,  ///< Needs the server, and never skips it.
  quorum,       ///< Skips the server only if it is unresponsive, as majority locks do.
  spare,        ///< Wants the third replica of a majority lock, and skips a server that is failing.
  fail_open,    ///< Can run unlocked, and skips the server unless the breaker is closed.
  probe         ///< Checks for recovery on behalf of the callers that skip the server.
};

/// The circuit breaker of one client for one server. It sends no requests. Thread-safe.
///
/// A failure opens the breaker, and the breaker closes once probes have succeeded for the half-open
/// period, which is usually zero (see next_half_open_period()). If a server fails again soon after
/// recovering, that period delays locking by up to 1.5 s.
class CircuitBreaker {
 public:
  enum class State {
    closed,    ///< All callers send requests to the server.
    silent,    ///< A request timed out. Fail-open, spare and quorum callers skip it.
    refusing,  ///< A request failed fast. Fail-open and spare callers skip it.
    slow,      ///< Calls wait behind slow responses. Fail-open callers skip the server.
    half_open  ///< The server seems to have recovered, but fail-open callers still skip it.
  };
  enum class ProbeResult { failed, slow, fast };
  /// How long the failure of a fail-closed caller, which starts no probe, keeps the breaker open.
  static constexpr std::chrono::seconds open_time_without_probe{5};

  /// The breaker closes by itself `max_open_time` after the last failure, so that a server is not
  /// skipped forever if it is merely far away.
  CircuitBreaker(const std::string& server, Clock::duration max_open_time);

  [[nodiscard]] State state(Clock::time_point now) const noexcept;
  [[nodiscard]] bool skips(CallerKind caller) const noexcept;
  [[nodiscard]] bool is_open_after_timeout() const noexcept {
    return state(Clock::now()) == State::silent;
  }
  [[nodiscard]] bool is_open() const noexcept { return state(Clock::now()) != State::closed; }
  /// Returns the error that last opened the breaker, or null if it has never opened.
  [[nodiscard]] std::shared_ptr<const SharedFailure> cause() const noexcept;
  [[nodiscard]] Clock::time_point next_probe_at() const noexcept;

  /// Records a failure. `new_state` is `silent`, `refusing` or `slow`. Only a closed breaker
  /// becomes `slow`, and a probe can only keep the breaker open, because its failure may be
  /// outdated.
  void open(State new_state, const Error& cause, Clock::time_point now, CallerKind caller);
  /// Records that a background request has finished, which may close the breaker.
  void note_probe(ProbeResult result, Clock::time_point began, Clock::time_point now) noexcept;
  void count_response() noexcept { response_count_.fetch_add(1, std::memory_order_relaxed); }
  void count_failure() noexcept { failure_count_.fetch_add(1, std::memory_order_relaxed); }
  void close() noexcept { state_.store(State::closed); }
  /// Closes the server's breaker in every client of this process. Call this when the server is
  /// known to have recovered.
  static void close_all(const std::string& server);

 private:
  struct Outage {
    std::shared_ptr<const SharedFailure> cause;
    Clock::time_point began{};
    Clock::time_point last_failure_at{};
    Clock::time_point closes_at{};
    Clock::time_point last_probe_at{};
    Clock::duration half_open_period{};
    Clock::time_point half_open_until{};  // unset until a probe first shows a recovery
    // When a probe last closed the breaker, which ended the previous outage.
    Clock::time_point previous_outage_ended_at = Clock::time_point::min();
    // The number of close_all() calls before the last failure. The breaker closes as soon as the
    // shared counter differs from this value.
    unsigned close_all_count_at_last_failure = 0;
  };
  /// Counts the calls of close_all(). All breakers for one server in this process share it.
  struct CloseAllCounter {
    std::atomic<unsigned> count{0};
  };

  [[nodiscard]] State state_after_auto_close(const Outage& outage,
                                             Clock::time_point now) const noexcept;
  [[nodiscard]] Clock::duration next_half_open_period(const Outage& outage) const noexcept;

  const Clock::duration max_open_time_;
  const std::shared_ptr<CloseAllCounter> close_all_counter_;
  // Atomic, so that checking a closed breaker does not take the mutex.
  mutable std::atomic<State> state_{State::closed};
  mutable ForkGuarded<Outage> outage_;
  // The numbers of successful and failed requests since a probe last closed the breaker.
  std::atomic<unsigned> response_count_{0};
  std::atomic<unsigned> failure_count_{0};
};

}  // namespace memcachedlock::detail
