// Decides whether callers that can proceed without a server stop sending requests to it
// (PROTOCOL.md, "Circuit breaker").
//
// Server consults the breaker before each request, and most failures reach it through
// Server::open_breaker(). The exception is send_to_all() in cluster/other_servers.ipp, which opens
// it directly, even for a fail-closed caller. While the breaker is not closed, a background probe
// contacts the server in place of the callers that skip it (cluster/server_poller.ipp).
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
  fail_open,    ///< Can run unlocked, and skips the server unless the breaker is closed.
  probe         ///< Checks for recovery on behalf of the callers that skip the server.
};

/// The circuit breaker of one client for one server. It sends no requests. Thread-safe.
///
///     from              event                                           to
///     any state         open(silent), open(refusing)                    silent, refusing
///     closed            open(slow), which other states ignore           slow
///     silent, refusing  a good probe, if no half-open period is due     closed
///     silent, refusing  a good probe, if a half-open period is due      half_open
///     slow              a good probe                                    half_open
///     half_open         a good probe after the half-open period         closed
///     any state         no failure or probe for `memory`, see open()    closed
///     any state         close(), close_all()                            closed
///
/// A half-open period is due if the server fails again soon after a recovery (see
/// next_half_open_period()), or if a failure interrupted the previous half-open period. A probe is
/// good unless a failure opened the breaker again while it ran. So a probe that fails quickly and
/// cheaply is good too, because callers lose no time on such a server.
class CircuitBreaker {
 public:
  enum class State {
    closed,    ///< All callers send requests to the server.
    silent,    ///< A request timed out. Fail-open and quorum callers skip the server.
    refusing,  ///< A request failed fast, but retries are costly. Fail-open callers skip it.
    slow,      ///< Slow responses back up a queue or a lock set. Fail-open callers skip it.
    half_open  ///< Probes are good, but failures were frequent. Fail-open callers still skip it.
  };

  explicit CircuitBreaker(const std::string& server);

  [[nodiscard]] State state(Clock::time_point now) const noexcept;
  [[nodiscard]] bool skips(CallerKind caller) const noexcept;
  [[nodiscard]] bool is_silent() const noexcept { return state(Clock::now()) == State::silent; }
  [[nodiscard]] bool is_open() const noexcept { return state(Clock::now()) != State::closed; }
  /// Returns the error that last opened the breaker, or null if it has never opened.
  [[nodiscard]] std::shared_ptr<const SharedFailure> cause() const noexcept;
  [[nodiscard]] Clock::time_point next_probe() const noexcept;

  /// `new_state` is `silent`, `refusing` or `slow`, and `slow` is ignored unless the breaker is
  /// closed. The breaker closes by itself `memory` after the last failure or the start of the last
  /// probe, so a server is not skipped forever if no probe runs.
  void open(State new_state, const Error& cause, Clock::time_point now, Clock::duration memory);
  /// Records the end of a probe, or of a successful poll. It counts as good, whatever its result,
  /// unless open() has recorded a failure since it `began`.
  void note_probe(Clock::time_point began, Clock::time_point now) noexcept;
  void count_response() noexcept { responses_.fetch_add(1, std::memory_order_relaxed); }
  void count_failure() noexcept { failures_.fetch_add(1, std::memory_order_relaxed); }
  void close() noexcept { state_.store(State::closed); }
  /// Closes this server's breaker in every client of this process. Call this when the server is
  /// known to have recovered.
  void close_all() noexcept { ++resets_->count; }

 private:
  struct Outage {
    std::shared_ptr<const SharedFailure> cause;
    Clock::time_point began{};
    Clock::time_point failed_at{};
    Clock::time_point probed_at{};
    Clock::duration memory{};
    Clock::duration half_open_period{};
    Clock::time_point half_open_until{};  // unset until the first good probe of this outage
    // When the previous outage ended.
    Clock::time_point last_ended = Clock::time_point::min();
    // The value of Resets::count at the last failure.
    unsigned resets = 0;
  };
  struct Resets {
    std::atomic<unsigned> count{0};
  };

  [[nodiscard]] State state_in(const Outage& outage, Clock::time_point now) const noexcept;
  [[nodiscard]] Clock::duration next_half_open_period(const Outage& outage) const noexcept;

  const std::shared_ptr<Resets> resets_;
  // Atomic, so that checking a closed breaker does not take the mutex.
  mutable std::atomic<State> state_{State::closed};
  mutable ForkGuarded<Outage> outage_;
  // Both counters cover the time since the last outage ended.
  std::atomic<unsigned> responses_{0};
  std::atomic<unsigned> failures_{0};
};

}  // namespace memcachedlock::detail
