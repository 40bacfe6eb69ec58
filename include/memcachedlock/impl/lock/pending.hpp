// What an acquire does among the pending calls of its keys (waiting/pending_call.hpp).
#pragma once

#include <cstddef>
#include <optional>
#include <vector>

#include "../acquire/thread_driver.hpp"
#include "lock_level.hpp"

namespace memcachedlock::detail {

/// Counts the level among the pending calls of all its keys. If one of them has too many, counts it
/// nowhere, reports the refusal, and returns that key. Makes no request.
[[nodiscard]] std::optional<LockAt> join_pending_calls(const LockKeys& keys, LockLevel& level,
                                                       const Wait& wait);

/// Notes that a set keeps a key while it waits for `busy`. May let soft locks skip that server.
void note_wait_of_set(const LockAt& busy);

/// Keeps the writers of a soft lock in FIFO order during an outage, and reports the outcome of the
/// keys that the outage left unlocked (PROTOCOL.md, "Pending calls"). Lives for one call.
class Turns {
 public:
  /// Waits behind the calls that take turns already, because an acquire would overtake them.
  Turns(const LockKeys& keys, const LockLevel& level, ThreadDriver& driver)
      : keys_(keys), level_(level), driver_(driver) {
    driver.wait().deferred = &deferred_;
    for (const auto& call : level.pending) {
      if (call->is_behind_turns() && !began_) (void)wait(/*is_before_acquire=*/true);
    }
  }
  ~Turns() {
    if (!deferred_.empty()) report(EventKind::given_up);
  }
  Turns(const Turns&) = delete;
  Turns& operator=(const Turns&) = delete;

  /// Runs a step of the acquire of the key with index `at`.
  std::optional<Pending> step(std::size_t at, KeyAcquire& acquire, bool is_first, bool cancelled);
  /// Takes the turns of the keys that the acquire left unlocked. Returns false if the call must
  /// acquire its keys again, because memcached may have recovered or the wait was cancelled.
  [[nodiscard]] bool take() { return !began_ || take_after_outage(); }

 private:
  [[nodiscard]] bool needs_turn(std::size_t at) const;
  [[nodiscard]] bool take_after_outage();
  /// Skips a turn if waiting for it could do harm. Returns whether to acquire the keys again.
  [[nodiscard]] bool wait(bool is_before_acquire);
  void report(EventKind kind) noexcept;

  const LockKeys& keys_;
  const LockLevel& level_;
  ThreadDriver& driver_;
  std::vector<DeferredOutcome> deferred_;
  std::optional<Clock::time_point> began_;  // when the call first needed a turn
  bool may_retry_ = true;
};

}  // namespace memcachedlock::detail
