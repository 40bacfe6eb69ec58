// The in-process fallback of a fail-open lock during an outage (PROTOCOL.md, "Pending calls").
#pragma once

#include <cstddef>
#include <optional>
#include <vector>

#include "../acquire/thread_driver.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Keeps the writers of a fail-open lock in FIFO order during an outage, and reports the outcome of
/// the keys that the outage left unlocked. An object serves one call, which must have joined the
/// pending calls of all its keys. The inline checks keep the fast path (no outage) cheap.
class Turns {
 public:
  /// May block behind earlier calls that are still taking turns, because acquiring the lock from
  /// memcached right away would overtake them.
  Turns(const LockKeys& keys, const LockHold& hold, ThreadDriver& driver)
      : keys_(keys), hold_(hold), driver_(driver) {
    driver.wait().deferred = &deferred_;
    for (const auto& call : hold.pending_calls) {
      if (!call->is_behind_turns()) continue;
      wait_behind_earlier_calls();
      break;
    }
  }
  ~Turns() {
    driver_.wait().deferred = nullptr;
    if (!deferred_.empty()) report(EventKind::given_up);
  }
  Turns(const Turns&) = delete;
  Turns& operator=(const Turns&) = delete;

  /// Call this before the first step of the acquire of the key with the given index.
  void before_acquire(std::size_t index, KeyAcquire& acquire) {
    if (first_needed_at_) resume(index, acquire);
  }
  /// Call this after each step of a key's acquire. `next` is the result of the step.
  void after_step(std::size_t index, const KeyAcquire& acquire,
                  const std::optional<NextStep>& next) {
    if (acquire.result().kind == KeyHold::Kind::unprotected) {
      take_if_free(index);
    } else if (first_needed_at_) {
      end_unneeded_turns(index, next);
    }
  }
  /// Takes the turns of the keys that the acquire left unlocked. Returns false if the call must
  /// acquire its keys again, because memcached may have recovered or the wait was cancelled.
  [[nodiscard]] bool take() { return !first_needed_at_ || take_after_outage(); }

 private:
  enum class Waited { no, yes, cancelled };

  void wait_behind_earlier_calls();
  void resume(std::size_t index, KeyAcquire& acquire);
  void take_if_free(std::size_t index);
  void end_unneeded_turns(std::size_t index, const std::optional<NextStep>& next) const;
  [[nodiscard]] bool take_after_outage();
  [[nodiscard]] bool needs_turn(std::size_t index) const;
  /// Takes the turn for a key if the call needs one, and waits for it until `until` at the latest.
  Waited wait_for_turn(std::size_t index, Clock::time_point until);
  void report(EventKind kind) noexcept;

  const LockKeys& keys_;
  const LockHold& hold_;
  ThreadDriver& driver_;
  std::vector<DeferredOutcome> deferred_;
  std::optional<Clock::time_point> first_needed_at_;  // when the call first needed a turn
  bool may_retry_ = true;
};

}  // namespace memcachedlock::detail
