#include "circuit_breaker.hpp"

#include <algorithm>
#include <cassert>

#include "../platform/shared_by_name.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

CircuitBreaker::CircuitBreaker(const std::string& server)
    : close_all_calls_(shared_by_name<CloseAllCounter>(server)) {}

bool CircuitBreaker::skips(CallerKind caller) const noexcept {
  if (state_.load() == State::closed) return false;
  return caller == CallerKind::fail_open ? is_open()
                                         : caller == CallerKind::quorum && is_open_after_timeout();
}

CircuitBreaker::State CircuitBreaker::state(Clock::time_point now) const noexcept {
  return state_after_auto_close(*outage_.lock(), now);
}

CircuitBreaker::State CircuitBreaker::state_after_auto_close(const Outage& outage,
                                                             Clock::time_point now) const noexcept {
  const bool has_auto_closed =
      now >= std::max(outage.failed_at, outage.probed_at) + outage.auto_close_after;
  if (has_auto_closed || outage.close_all_count_at_last_failure != close_all_calls_->count.load())
    state_.store(State::closed);
  return state_.load();
}

std::shared_ptr<const SharedFailure> CircuitBreaker::cause() const noexcept {
  return outage_.lock()->cause;
}

void CircuitBreaker::open(State new_state, const Error& cause, Clock::time_point now,
                          Clock::duration auto_close_after) {
  assert(new_state != State::closed && new_state != State::half_open);
  auto failure = std::make_shared<const SharedFailure>(SharedFailure::of(cause));
  const auto outage = outage_.lock();
  if (state_after_auto_close(*outage, now) == State::closed) {
    outage->began = now;
    outage->probed_at = outage->half_open_until = {};
  } else if (new_state == State::slow) {
    return;  // the breaker is already open, and `slow` must not weaken its state
  }

  // Delay the first probe. A probe can succeed while real commands are rejected (for example, when
  // memory is full), and would close the breaker too early.
  if (new_state == State::refusing) outage->probed_at = now;
  outage->cause.swap(failure);
  outage->failed_at = now;
  outage->auto_close_after = auto_close_after;
  outage->close_all_count_at_last_failure = close_all_calls_->count.load();
  state_.store(new_state);
}

void CircuitBreaker::note_probe(Clock::time_point began, Clock::time_point now) noexcept {
  const auto outage = outage_.lock();
  const State previous_state = state_after_auto_close(*outage, now);
  outage->probed_at = began;
  if (previous_state == State::closed || outage->failed_at > began) return;

  // A failure during the half-open period restarts the period but does not lengthen it.
  if (outage->half_open_until == Clock::time_point{})
    outage->half_open_period = next_half_open_period(*outage);
  if (previous_state != State::half_open) outage->half_open_until = now + outage->half_open_period;
  if (now < outage->half_open_until) return state_.store(State::half_open);

  outage->previous_ended_at = now;
  responses_.store(0);
  failures_.store(0);
  state_.store(State::closed);
}

/// Returns how long fail-open callers keep skipping a server that seems to have recovered. The
/// period doubles each time the server fails again soon after a recovery, because closing the
/// breaker too early costs callers another timeout and lets calls with and without the lock
/// overlap. A server that has high latency but does not fail gets no backoff.
Clock::duration CircuitBreaker::next_half_open_period(const Outage& outage) const noexcept {
  constexpr milliseconds shortest{200};
  constexpr milliseconds longest{1'500};
  // The breaker opened because requests piled up at a slow server. A single probe cannot show
  // whether the server would now keep up with the full load, so wait the maximum.
  if (state_.load() == State::slow) return longest;

  // Back off only if the last outage was recent and the failure rate is high. A recent outage is
  // not enough, because a busy client loses a packet every few seconds even on a good network.
  constexpr std::chrono::seconds relapse_window{3};
  constexpr unsigned responses_per_failure = 50;
  const bool fails_often =
      responses_.load() / std::max(failures_.load(), 1U) < responses_per_failure;
  const bool is_relapse = outage.began < outage.previous_ended_at + relapse_window && fails_often;
  if (!is_relapse) return {};

  return std::clamp<Clock::duration>(2 * outage.half_open_period, shortest, longest);
}

/// Returns when to test the server again. In the `refusing` state probes are infrequent, because
/// each repeats costly work such as a TLS handshake. In the `half_open` state they are frequent, so
/// that even a short stall of the server is noticed.
Clock::time_point CircuitBreaker::next_probe() const noexcept {
  const auto last_probe_at = outage_.lock()->probed_at;
  const State current_state = state_.load();
  if (current_state == State::refusing) return last_probe_at + milliseconds(250);
  return last_probe_at + milliseconds(current_state == State::half_open ? 20 : 50);
}

}  // namespace memcachedlock::detail
