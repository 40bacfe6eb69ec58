#include "turns.hpp"

#include <algorithm>
#include <new>
#include <span>
#include <utility>

#include "../platform/thread_guards.hpp"
#include "../waiting/wait_warnings.hpp"

namespace memcachedlock::detail {

namespace {

// The maximum length of a turn, which bounds how long a slow call that runs unlocked can delay the
// other calls for its key.
constexpr std::chrono::milliseconds max_turn_length{400};

/// Returns the deadline for a wait for turns that starts at `now`.
Clock::time_point wait_deadline(const LockHold& hold, PendingCall::Deadline deadline,
                                Clock::time_point now) {
  // A call that holds another key does not wait, because it would use up that key's lease and could
  // deadlock.
  if (hold.is_nested() || std::ranges::any_of(hold.keys, &KeyHold::is_locked)) return now;
  if (!deadline) return Clock::time_point::max();

  // Wait for at most a quarter of the remaining time, so that the wrapped function keeps most of
  // it. The margin lets the function start before the deadline even if the thread wakes late.
  constexpr std::chrono::milliseconds margin{20};
  return now + (*deadline - now) / 4 - margin;
}

/// Also checks for a shared failure, because a network timeout of a fail-closed lock does not open
/// the circuit breaker but is shared with the calls queued behind it.
bool is_known_to_be_down(const RoutedLock& lock) {
  return lock.is_skipped() || lock.server().health().has_shared_failure();
}

void end_turns(const LockHold& hold, std::size_t from) {
  for (const auto& call : std::span(hold.pending_calls).subspan(from)) call->end_turn();
}

/// Waits until the call gets its turn, `until` has passed, or the wait is canceled.
class TurnWait final : public Operation {
 public:
  TurnWait(const LockSpec& spec, const PendingCall& call, const WaitContext& wait,
           Clock::time_point until)
      : length_(std::min(max_turn_length, spec.options.timeout)),
        request_(call, wait.wake),
        wait_(wait),
        until_(until) {}

  std::optional<NextStep> step(bool cancelled) override {
    was_cancelled_ = cancelled;
    const auto retry_at = cancelled ? std::nullopt : request_.try_begin(length_);
    if (!retry_at || Clock::now() >= until_) return std::nullopt;
    return NextStep{.due = wait_.next_check(std::min(*retry_at, until_)), .server = nullptr};
  }
  void abandon() noexcept override {}
  [[nodiscard]] bool was_cancelled() const noexcept { return was_cancelled_; }

 private:
  const std::chrono::milliseconds length_;
  PendingCall::TurnRequest request_;
  const WaitContext& wait_;
  const Clock::time_point until_;
  bool was_cancelled_ = false;
};

}  // namespace

void Turns::wait_behind_earlier_calls() {
  // A call with a timeout skips this wait, which could make it fail: another process may take the
  // lock meanwhile, or too little time may remain for a network timeout.
  const auto has_deadline = [](const auto& call) { return call->deadline().has_value(); };
  if (driver_.wait().deadline || std::ranges::any_of(hold_.pending_calls, has_deadline)) return;
  if (hold_.is_nested()) return;

  first_needed_at_ = Clock::now();
  for (std::size_t index = 0; index < keys_.specs.size(); ++index) {
    if (!hold_.pending_calls[index]->is_behind_turns()) continue;
    // After a cancellation, the acquire that follows reports it and throws Cancelled.
    if (wait_for_turn(index, Clock::time_point::max()) == Waited::cancelled) return;
  }
}

/// Backdates the acquire, so that the durations in its events include the wait for turns and any
/// earlier attempt to acquire the same key.
void Turns::resume(std::size_t index, KeyAcquire& acquire) {
  const auto is_same_key = [&](const auto& outcome) {
    return outcome.lock.spec() == keys_.specs[index];
  };
  const auto earlier = std::ranges::find_if(deferred_, is_same_key);
  if (earlier == deferred_.end()) return acquire.resume(*first_needed_at_, /*is_contended=*/false);
  acquire.resume(earlier->started, earlier->is_contended);
  deferred_.erase(earlier);
}

/// Takes the turn if no waiting is needed. This must run before the call leaves the local queue, or
/// the next waiter in that queue could take the turn first.
void Turns::take_if_free(std::size_t index) {
  if (!first_needed_at_) first_needed_at_ = Clock::now();
  wait_for_turn(index, *first_needed_at_);
}

/// Ends turns once the acquire has finished or has joined the lock's queue, which preserves the
/// FIFO order from then on.
void Turns::end_unneeded_turns(std::size_t index, const std::optional<NextStep>& next) const {
  if (!next) {
    // If the turn belongs to an enclosing hold, that hold keeps it.
    if (needs_turn(index)) hold_.pending_calls[index]->end_turn();
  } else if (next->is_in_local_queue || next->socket != nullptr) {
    end_turns(hold_, 0);
  }
}

bool Turns::take_after_outage() {
  bool may_have_recovered = false;
  for (std::size_t index = 0; index < keys_.specs.size(); ++index) {
    const auto until =
        wait_deadline(hold_, hold_.pending_calls[index]->deadline(), *first_needed_at_);
    const Waited waited = wait_for_turn(index, until);
    if (waited == Waited::cancelled) return false;  // the repeated acquire throws Cancelled
    may_have_recovered |=
        waited == Waited::yes && !is_known_to_be_down(RoutedLock(keys_.specs[index]));
  }

  // If the server may have recovered, try to acquire the keys again. A call with a timeout does
  // not, because another wait could make it fail. Other calls retry only once, because the server
  // may respond and still fail for this key.
  if (may_have_recovered && !driver_.wait().deadline && std::exchange(may_retry_, false))
    return false;
  report(EventKind::proceeded_unlocked);
  return true;
}

/// Nested holds of the same key share one turn, so that a slow call delays its key only once.
bool Turns::needs_turn(std::size_t index) const {
  const bool may_be_inner = hold_.is_nested() || keys_.first().has_shared_owner();
  return !hold_.keys[index].is_locked() &&
         !(may_be_inner && hold_.pending_calls[index]->shares_place());
}

Turns::Waited Turns::wait_for_turn(std::size_t index, Clock::time_point until) {
  if (!needs_turn(index)) return Waited::no;
  try {
    TurnWait turn(*keys_.specs[index], *hold_.pending_calls[index], driver_.wait(), until);
    if (!turn.step(/*cancelled=*/false)) return Waited::no;
    // Give up the turns of later keys first. Sets must wait in key order, or they could deadlock.
    end_turns(hold_, index + 1);
    driver_.run(turn);
    return turn.was_cancelled() ? Waited::cancelled : Waited::yes;
  } catch (const std::bad_alloc&) {
    // Continuing without the turn is safe, because mutual exclusion does not depend on turns.
    return Waited::no;
  }
}

void Turns::report(EventKind kind) noexcept {
  const NoCancellation meanwhile;
  const bool runs_unlocked = kind == EventKind::proceeded_unlocked;
  for (const auto& [lock, started, is_contended, error] : std::exchange(deferred_, {})) {
    try {
      std::rethrow_exception(error);
    } catch (const Error& cause) {
      if (runs_unlocked) warn_of_unlocked_run(lock, cause);
      const auto wait_id = static_cast<std::uint64_t>(started.time_since_epoch().count());
      lock.notify({.kind = kind,
                   .duration = Clock::now() - started,
                   .detail = cause.what(),
                   .ends_contention = is_contended,
                   .give_up = runs_unlocked ? GiveUp::none : GiveUp::unavailable,
                   .wait = is_contended ? wait_id : 0});
    }
  }
}

}  // namespace memcachedlock::detail
