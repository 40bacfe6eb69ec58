#include "turns.hpp"

#include <algorithm>
#include <new>
#include <span>
#include <utility>

#include "../acquire/key_acquire.hpp"

namespace memcachedlock::detail {

namespace {

// During an outage, calls for one key run one at a time, each in its turn. A turn ends after this
// time at the latest, so that a slow call cannot block the others for long.
constexpr std::chrono::milliseconds max_turn_length{400};

/// Returns the time until which a call that starts waiting at `now` may wait for its turn to run
/// without the lock.
Clock::time_point turn_wait_deadline(const LockHold& hold, PendingCall::Deadline deadline,
                                     Clock::time_point now) {
  // A call that holds another key does not wait for a turn, because that key's lease would run down
  // in the meantime, and because the call that has the turn may be waiting for that key.
  if (hold.thread_has_other_hold() || std::ranges::any_of(hold.keys, &KeyHold::is_locked))
    return now;
  if (!deadline) return Clock::time_point::max();

  // Wait for at most a quarter of the time until the deadline, so that most of it is left for the
  // application's function. Stop a little earlier still, so that the function starts before the
  // deadline even if the thread wakes up late.
  constexpr std::chrono::milliseconds wakeup_allowance{20};
  return now + (*deadline - now) / 4 - wakeup_allowance;
}

/// Returns whether the lock's server is known to be down: either its circuit breaker is open, or a
/// request has timed out and the server has not responded since. The second check is needed because
/// a network timeout does not open the breaker if the request was for a fail-closed lock.
bool is_known_to_be_down(const RoutedLock& lock) {
  return lock.is_breaker_open() || lock.server().health().has_shared_failure();
}

void end_turns(const LockHold& hold, std::size_t first_key_index) {
  for (const auto& call : std::span(hold.pending_calls).subspan(first_key_index)) call->end_turn();
}

/// Waits until the call gets its turn, `wait_deadline` has passed, or the wait is canceled.
class TurnWait final : public Operation {
 public:
  TurnWait(const LockSpec& spec, const PendingCall& call, const WaitContext& wait,
           Clock::time_point wait_deadline)
      : turn_length_(std::min(max_turn_length, spec.options.timeout)),
        turn_request_(call, wait.wake),
        wait_(wait),
        wait_deadline_(wait_deadline) {}

  std::optional<NextStep> step(bool cancelled) override {
    was_cancelled_ = cancelled;
    const auto retry_at = cancelled ? std::nullopt : turn_request_.try_begin(turn_length_);
    if (!retry_at || Clock::now() >= wait_deadline_) return std::nullopt;
    return NextStep{.due = wait_.next_check(std::min(*retry_at, wait_deadline_)),
                    .server = nullptr};
  }
  void abandon() noexcept override {}
  [[nodiscard]] bool was_cancelled() const noexcept { return was_cancelled_; }

 private:
  const std::chrono::milliseconds turn_length_;
  PendingCall::TurnRequest turn_request_;
  const WaitContext& wait_;
  const Clock::time_point wait_deadline_;
  bool was_cancelled_ = false;
};

}  // namespace

bool Turns::may_wait_behind_earlier_calls() const {
  // A call with a timeout must not wait, because the delay could make its acquire fail: another
  // process may take the lock in the meantime, or the time left may become shorter than the network
  // timeout.
  const auto has_deadline = [](const auto& call) { return call->deadline().has_value(); };
  if (driver_.wait().deadline || std::ranges::any_of(hold_.pending_calls, has_deadline))
    return false;
  return !hold_.thread_has_other_hold();
}

void Turns::wait_for_turns_of_earlier_calls() {
  if (!may_wait_behind_earlier_calls()) return;

  turn_first_needed_at_ = Clock::now();
  for (std::size_t index = 0; index < keys_.specs.size(); ++index) {
    if (!hold_.pending_calls[index]->arrived_while_others_took_turns()) continue;
    // If the wait is canceled, just return. The acquire that follows throws Cancelled.
    if (wait_for_turn(index, Clock::time_point::max()) == TurnWaitResult::cancelled) return;
  }
}

/// Takes the key's turn (the right to run without the lock) if no other call has it. This must
/// happen while the call is still in the process's queue for the key, or the next waiter could take
/// the turn first.
void Turns::take_turn_if_free(std::size_t index) {
  if (!turn_first_needed_at_) turn_first_needed_at_ = Clock::now();
  wait_for_turn(index, *turn_first_needed_at_);
}

/// Gives up turns that the call no longer needs. While it acquires a key after an outage, a call
/// keeps that key's turn so that later calls of this process cannot overtake it. They can no longer
/// do so once the acquire has finished, or has joined the local queue or the queue in memcached.
void Turns::end_unneeded_turns(std::size_t index, const std::optional<NextStep>& next_step) const {
  if (!next_step) {
    // If this call is nested in another acquire of the same key, the turn belongs to that outer
    // call, which is still running and must keep it.
    if (needs_turn(index)) hold_.pending_calls[index]->end_turn();
  } else if (next_step->is_in_local_queue || next_step->socket != nullptr) {
    end_turns(hold_, 0);
  }
}

Turns::Result Turns::wait_for_all_turns() {
  bool server_may_have_recovered = false;
  for (std::size_t index = 0; index < keys_.specs.size(); ++index) {
    const auto wait_deadline =
        turn_wait_deadline(hold_, hold_.pending_calls[index]->deadline(), *turn_first_needed_at_);
    const TurnWaitResult result = wait_for_turn(index, wait_deadline);
    if (result == TurnWaitResult::cancelled) return Result::cancelled;
    server_may_have_recovered |= (result == TurnWaitResult::waited || was_queued_) &&
                                 !is_known_to_be_down(RoutedLock(keys_.specs[index]));
  }

  // If the server may have recovered, the keys are acquired again. A call with
  // a timeout does not retry, because another wait could make it fail. Other calls retry only once,
  // because a server can be reachable and still keep failing for this key.
  if (server_may_have_recovered && !driver_.wait().deadline &&
      std::exchange(may_retry_acquire_, false))
    return Result::server_may_have_recovered;
  return Result::proceed;
}

/// Returns whether the call must wait for its turn on this key. It need not if it has the lock, or
/// if it is nested in another acquire of the same key. Nested acquires share one turn, so that a
/// slow call delays the other calls only once.
bool Turns::needs_turn(std::size_t index) const {
  const bool may_be_reentry = hold_.thread_has_other_hold() || keys_.first().has_shared_owner();
  return !hold_.keys[index].is_locked() &&
         !(may_be_reentry && hold_.pending_calls[index]->reuses_owner_queue_place());
}

Turns::TurnWaitResult Turns::wait_for_turn(std::size_t index, Clock::time_point wait_deadline) {
  if (!needs_turn(index)) return TurnWaitResult::did_not_wait;
  try {
    TurnWait turn_wait(*keys_.specs[index], *hold_.pending_calls[index], driver_.wait(),
                       wait_deadline);
    if (!turn_wait.step(/*cancelled=*/false)) return TurnWaitResult::did_not_wait;
    // Before waiting for this key's turn, give up the turns of the keys that sort after it. Two
    // multi-key calls could otherwise deadlock, each with a turn that the other is waiting for.
    end_turns(hold_, index + 1);
    driver_.run(turn_wait);
    return turn_wait.was_cancelled() ? TurnWaitResult::cancelled : TurnWaitResult::waited;
  } catch (const std::bad_alloc&) {
    // Continuing without the turn is safe, because mutual exclusion does not depend on turns.
    return TurnWaitResult::did_not_wait;
  }
}

}  // namespace memcachedlock::detail
