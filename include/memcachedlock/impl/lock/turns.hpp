// The in-process fallback of a fail-open lock, that is, a lock whose callers continue without it
// while memcached is unavailable. During such an outage, the calls of this process for one key run
// one at a time. The call that may run has the key's *turn*.
//
// When an outage displaces the first waiter of the local queue, the waiters behind it also leave
// and wait for their turns, even if memcached has recovered. This excludes lock sets and calls that
// have a time limit, hold another lock or have already waited for a turn. A new call can still
// overtake a waiter if memcached recovers between its leaving the queue and its request for a turn.
//
// A call tries to lock once more only if it has waited for its turn or was displaced from the local
// queue, so any other call runs unlocked after one failed request.
#pragma once

#include <cstddef>
#include <optional>
#include <utility>

#include "../acquire/thread_driver.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Makes one exclusive call of a fail-open lock take turns with the other calls of this process
/// while memcached is unavailable, in FIFO order. The call must already be registered with
/// join_pending_calls(). The inline checks keep the fast path (no outage) cheap.
class Turns {
 public:
  enum class Result { proceed, server_may_have_recovered, cancelled };

  Turns(const LockKeys& keys, const LockHold& hold, ThreadDriver& driver) noexcept
      : keys_(keys), hold_(hold), driver_(driver) {}

  /// Call this before acquiring. If earlier calls are still taking turns because of an outage,
  /// waits behind them, because this call would overtake them if it acquired the lock from
  /// memcached right away.
  void wait_behind_earlier_calls() {
    for (const auto& call : hold_.pending_calls) {
      if (call->arrived_while_others_took_turns()) return wait_for_turns_of_earlier_calls();
    }
  }
  /// Call this after each step of a key's acquire. `next_step` is what the step returned, and is
  /// nullopt if the acquire has finished.
  void after_step(std::size_t index, const KeyAcquire& acquire,
                  const std::optional<NextStep>& next_step) {
    was_queued_ = std::exchange(driver_.wait().queued_call, nullptr) != nullptr;
    if (acquire.result().kind == KeyHold::Kind::unprotected) {
      take_turn_if_free(index);
    } else if (turn_first_needed_at_) {
      end_unneeded_turns(index, next_step);
    } else if (next_step && keys_.specs.size() == 1 && may_wait_behind_earlier_calls()) {
      // A set would go on to lock its other keys, and could then not wait for its turn.
      driver_.wait().queued_call = &*hold_.pending_calls[index];
    }
  }
  /// For each key that could not be locked in memcached, waits for this call's turn to run without
  /// the lock.
  [[nodiscard]] Result wait_for_turns_if_needed() {
    return turn_first_needed_at_ ? wait_for_all_turns() : Result::proceed;
  }
  /// Returns when an outage first required this call to take a turn, if it has.
  [[nodiscard]] std::optional<Clock::time_point> first_needed_at() const noexcept {
    return turn_first_needed_at_;
  }

 private:
  enum class TurnWaitResult { did_not_wait, waited, cancelled };

  [[nodiscard]] bool may_wait_behind_earlier_calls() const;
  void wait_for_turns_of_earlier_calls();
  void take_turn_if_free(std::size_t index);
  void end_unneeded_turns(std::size_t index, const std::optional<NextStep>& next_step) const;
  [[nodiscard]] Result wait_for_all_turns();
  [[nodiscard]] bool needs_turn(std::size_t index) const;
  /// Takes the key's turn (the right to run without the lock during an outage) if the call needs
  /// it. If another call has the turn, waits until `wait_deadline` at the latest.
  TurnWaitResult wait_for_turn(std::size_t index, Clock::time_point wait_deadline);

  const LockKeys& keys_;
  const LockHold& hold_;
  ThreadDriver& driver_;
  std::optional<Clock::time_point> turn_first_needed_at_;
  bool may_retry_acquire_ = true;
  // Whether the last step may have failed because of an earlier call (WaitContext::queued_call).
  bool was_queued_ = false;
};

}  // namespace memcachedlock::detail
