#include "circuit_breaker.hpp"

#include <algorithm>
#include <cassert>

#include "../platform/shared_by_name.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

CircuitBreaker::CircuitBreaker(const std::string& server)
    : resets_(shared_by_name<Resets>(server)) {}

bool CircuitBreaker::skips(CallerKind caller) const noexcept {
  if (state_.load() == State::closed) return false;
  return caller == CallerKind::fail_open ? is_open() : caller == CallerKind::quorum && is_silent();
}

CircuitBreaker::State CircuitBreaker::state(Clock::time_point now) const noexcept {
  return state_in(*outage_.lock(), now);
}

CircuitBreaker::State CircuitBreaker::state_in(const Outage& outage,
                                               Clock::time_point now) const noexcept {
  const bool is_forgotten = now >= std::max(outage.failed_at, outage.probed_at) + outage.memory;
  if (is_forgotten || outage.resets != resets_->count.load()) state_.store(State::closed);
  return state_.load();
}

std::shared_ptr<const SharedFailure> CircuitBreaker::cause() const noexcept {
  return outage_.lock()->cause;
}

void CircuitBreaker::open(State new_state, const Error& cause, Clock::time_point now,
                          Clock::duration memory) {
  assert(new_state != State::closed && new_state != State::half_open);
  auto failure = std::make_shared<const SharedFailure>(SharedFailure::of(cause));
  const auto outage = outage_.lock();
  if (state_in(*outage, now) == State::closed) {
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
  outage->memory = memory;
  outage->resets = resets_->count.load();
  state_.store(new_state);
}

void CircuitBreaker::note_probe(Clock::time_point began, Clock::time_point now) noexcept {
  const auto outage = outage_.lock();
  const State before = state_in(*outage, now);
  outage->probed_at = began;
  if (before == State::closed || outage->failed_at > began) return;

  // A failure during the half-open period restarts the period but does not lengthen it.
  if (outage->half_open_until == Clock::time_point{})
    outage->half_open_period = next_half_open_period(*outage);
  if (before != State::half_open) outage->half_open_until = now + outage->half_open_period;
  if (now < outage->half_open_until) return state_.store(State::half_open);

  outage->last_ended = now;
  responses_.store(0);
  failures_.store(0);
  state_.store(State::closed);
}

/// Returns how long the breaker stays half-open, with exponential backoff for a flapping server.
/// Each time the breaker closes on such a server, callers suffer another timeout, and locked and
/// unlocked calls can conflict. Only failures count against a server, so one that merely has high
/// latency is always used again.
Clock::duration CircuitBreaker::next_half_open_period(const Outage& outage) const noexcept {
  constexpr milliseconds shortest{200};
  constexpr milliseconds longest{1'500};
  // A probe cannot tell whether a slow server would keep up with the queue, so wait the maximum.
  if (state_.load() == State::slow) return longest;

  // A busy client loses a packet every few seconds even on a good network, so a relapse requires a
  // high failure rate as well as a recent outage.
  constexpr std::chrono::seconds relapse_window{3};
  constexpr unsigned responses_per_failure = 50;
  const bool fails_often =
      responses_.load() / std::max(failures_.load(), 1U) < responses_per_failure;
  const bool is_relapse = outage.began < outage.last_ended + relapse_window && fails_often;
  if (!is_relapse) return {};

  return std::clamp<Clock::duration>(2 * outage.half_open_period, shortest, longest);
}

/// Probes of a refusing server are infrequent, because they are as costly as its other requests.
/// Probes in the half-open state are frequent, so that they catch every stall.
Clock::time_point CircuitBreaker::next_probe() const noexcept {
  const auto last = outage_.lock()->probed_at;
  const State current_state = state_.load();
  if (current_state == State::refusing) return last + milliseconds(250);
  return last + milliseconds(current_state == State::half_open ? 20 : 50);
}

}  // namespace memcachedlock::detail
