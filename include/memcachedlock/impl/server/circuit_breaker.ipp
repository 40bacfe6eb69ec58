#include "circuit_breaker.hpp"

#include <algorithm>
#include <cassert>

#include "../platform/shared_by_name.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

CircuitBreaker::CircuitBreaker(const std::string& server, Clock::duration max_open_time)
    : max_open_time_(max_open_time), close_all_counter_(shared_by_name<CloseAllCounter>(server)) {}

void CircuitBreaker::close_all(const std::string& server) {
  ++shared_by_name<CloseAllCounter>(server)->count;
}

bool CircuitBreaker::skips(CallerKind caller) const noexcept {
  if (state_.load() == State::closed) return false;
  switch (caller) {
    case CallerKind::fail_open:
      return is_open();
    case CallerKind::spare:
      return is_open_after_timeout() || state(Clock::now()) == State::refusing;
    case CallerKind::quorum:
      return is_open_after_timeout();
    case CallerKind::fail_closed:
    case CallerKind::probe:
      break;
  }
  return false;
}

CircuitBreaker::State CircuitBreaker::state(Clock::time_point now) const noexcept {
  return state_after_auto_close(*outage_.lock(), now);
}

CircuitBreaker::State CircuitBreaker::state_after_auto_close(const Outage& outage,
                                                             Clock::time_point now) const noexcept {
  const bool has_auto_closed = now >= outage.closes_at;
  if (has_auto_closed || outage.close_all_count_at_last_failure != close_all_counter_->count.load())
    state_.store(State::closed);
  return state_.load();
}

std::shared_ptr<const SharedFailure> CircuitBreaker::cause() const noexcept {
  return outage_.lock()->cause;
}

void CircuitBreaker::open(State new_state, const Error& cause, Clock::time_point now,
                          CallerKind caller) {
  assert(new_state != State::closed && new_state != State::half_open);
  auto failure = std::make_shared<const SharedFailure>(SharedFailure::of(cause));
  const auto outage = outage_.lock();
  if (state_after_auto_close(*outage, now) == State::closed) {
    if (caller == CallerKind::probe) return;
    outage->began = now;
    outage->last_probe_at = outage->half_open_until = outage->closes_at = {};
  } else if (new_state == State::slow) {
    return;  // the breaker is already open, and `slow` must not replace a more severe state
  }

  outage->cause.swap(failure);
  outage->last_failure_at = now;
  // A fail-closed caller starts no probe, so the breaker need not outlast a probe's timeouts.
  const auto open_time =
      caller == CallerKind::fail_closed ? open_time_without_probe : max_open_time_;
  outage->closes_at = std::max(outage->closes_at, now + open_time);
  outage->close_all_count_at_last_failure = close_all_counter_->count.load();
  state_.store(new_state);
}

void CircuitBreaker::note_probe(ProbeResult result, Clock::time_point began,
                                Clock::time_point now) noexcept {
  const auto outage = outage_.lock();
  const State previous_state = state_after_auto_close(*outage, now);
  outage->last_probe_at = began;
  const bool shows_recovery =
      previous_state == State::slow ? result == ProbeResult::fast : result != ProbeResult::failed;
  if (previous_state == State::closed || !shows_recovery || outage->last_failure_at > began) return;

  // The server seems to have recovered, so begin the half-open period, in which fail-open callers
  // still skip it. The length is chosen once per outage, so a further failure restarts the period
  // with the same length.
  if (outage->half_open_until == Clock::time_point{})
    outage->half_open_period = next_half_open_period(*outage);
  if (previous_state != State::half_open) outage->half_open_until = now + outage->half_open_period;
  if (now < outage->half_open_until) return state_.store(State::half_open);

  outage->previous_outage_ended_at = now;
  response_count_.store(0);
  failure_count_.store(0);
  state_.store(State::closed);
}

/// Returns how long fail-open callers keep skipping a server that seems to have recovered. The
/// period doubles each time the server fails again soon after a recovery, because closing the
/// breaker too early costs callers another timeout and lets calls with and without the lock
/// overlap. A server that has high latency but does not fail gets no backoff.
Clock::duration CircuitBreaker::next_half_open_period(const Outage& outage) const noexcept {
  constexpr milliseconds min_half_open_period{200};
  constexpr milliseconds max_half_open_period{1'500};
  // The breaker opened because requests piled up at a slow server. A single probe cannot show
  // whether the server would now keep up with the full load, so wait the maximum.
  if (state_.load() == State::slow) return max_half_open_period;

  // Keep skipping the server only if the last outage was recent and the failure rate is high. A
  // recent outage alone does not indicate a bad server, because a busy client loses a packet every
  // few seconds even on a good network.
  constexpr std::chrono::seconds repeat_outage_window{3};
  constexpr unsigned min_responses_per_failure = 50;
  const bool is_failure_rate_high =
      response_count_.load() / std::max(failure_count_.load(), 1U) < min_responses_per_failure;
  const bool is_repeat_outage =
      outage.began < outage.previous_outage_ended_at + repeat_outage_window && is_failure_rate_high;
  if (!is_repeat_outage) return {};

  return std::clamp<Clock::duration>(2 * outage.half_open_period, min_half_open_period,
                                     max_half_open_period);
}

/// Returns when to test the server again. In the `refusing` state the probes back off, because each
/// may repeat costly work such as a TLS handshake. Otherwise they are frequent, so that even a
/// short stall during the half-open period is noticed.
Clock::time_point CircuitBreaker::next_probe_at() const noexcept {
  constexpr milliseconds min_interval{20};
  constexpr milliseconds max_interval{250};
  const auto outage = outage_.lock();
  if (state_.load() != State::refusing) return outage->last_probe_at + min_interval;
  // A probe only reads, so it succeeds at a server that is full or lacks compare-and-swap. An
  // immediate probe would close the breaker too early.
  if (outage->cause && outage->cause->kind == SharedFailure::Kind::misconfigured)
    return std::max(outage->last_failure_at, outage->last_probe_at) + max_interval;
  const auto backoff = (outage->last_probe_at - outage->began) / 4;
  return outage->last_probe_at + std::clamp<Clock::duration>(backoff, min_interval, max_interval);
}

}  // namespace memcachedlock::detail
