// The acquire of all keys of a lock object: of one key, or of several.
#pragma once

#include <cstddef>
#include <optional>
#include <variant>

#include "../acquire/deadlock_watch.hpp"
#include "../acquire/operation.hpp"
#include "../acquire/single_acquire.hpp"
#include "../base/parallel.hpp"
#include "../base/small_array.hpp"
#include "../lease/extension.hpp"
#include "../lease/release_operation.hpp"
#include "../majority/majority_acquire.hpp"
#include "lock_hold.hpp"
#include "turns.hpp"

namespace memcachedlock::detail {

/// Acquires the keys in their order, all or none, with one KeyAcquire for each.
///
/// While it waits for a key, it holds only keys that come before, so sets can't wait in a circle.
/// It extends these when half of a lease has passed. If one is lost, it gives all back and begins
/// again.
class SetAcquire final : public Operation {
 public:
  /// Fills in `hold`, and skips the keys that are unprotected there. Keeps references to all
  /// three. Makes no request.
  SetAcquire(const LockKeys& keys, LockHold& hold, WaitContext& wait);
  /// Gives all keys back unless the acquire has succeeded. On an event loop that is done in the
  /// background.
  ~SetAcquire() override;

  /// Lets the acquire go on without a key whose holder waits for the calling thread. Only for the
  /// acquire of a thread, before its first step.
  void break_deadlocks() noexcept { breaks_deadlocks_ = true; }
  /// Tells `turns` about the steps of each key. Only before the first step.
  void use(Turns& turns) noexcept { turns_ = &turns; }

  std::optional<NextStep> step(bool cancelled) override;
  void abandon() noexcept override;

  [[nodiscard]] bool has_succeeded() const noexcept { return phase_ == Phase::succeeded; }
  /// Returns the server that the next step asks.
  [[nodiscard]] Server& server() const noexcept { return *server_; }
  /// After a timeout: returns the lock that was not free.
  [[nodiscard]] RoutedLock blocking_lock() const {
    return blocking_lock_.value_or(RoutedLock(keys_.specs[0]));
  }

 private:
  enum class Phase { prefetch, acquire, extend, pause, roll_back, succeeded };

  /// With std::monostate in its place, g++ would fill each Member with zeros, which is 2 KB.
  struct NoAcquire {
    NoAcquire() noexcept {}  // NOLINT(*-use-equals-default)
  };
  struct Member {
    std::variant<NoAcquire, SingleAcquire, MajorityAcquire> storage;
    KeyAcquire* acquire = nullptr;  ///< in `storage`, from its beginning to its end
    bool is_skipped = false;        ///< an outer level runs without this key
  };

  std::optional<NextStep> begin_next_key();
  void begin(std::size_t key);
  std::optional<NextStep> prefetch();
  std::optional<NextStep> step_key(bool cancelled);
  std::optional<NextStep> keep_waiting(NextStep next_step);
  std::optional<NextStep> begin_extension();
  std::optional<NextStep> step_extension();
  std::optional<NextStep> finish();
  std::optional<NextStep> begin_again(Clock::time_point time);
  std::optional<NextStep> step_roll_back();

  /// Returns what is still pending: nothing if the wait for the key has ended in a deadlock.
  std::optional<NextStep> watch_for_deadlock(NextStep next_step);
  /// Calls look_ahead() if that is due. Returns when it is due next.
  Clock::time_point watch_later_records();
  void schedule_extension(const KeyHold& key);
  [[nodiscard]] bool needs_fresh_leases() const;
  [[nodiscard]] bool holds_all_so_far() const;
  void end(std::size_t key) noexcept;
  void end_from(std::size_t key) noexcept;
  Server* release_prefetched(std::size_t key, Server& here) noexcept;
  void leave() noexcept;
  void roll_back() noexcept;

  const LockKeys& keys_;
  LockHold& hold_;
  WaitContext& wait_;
  SmallArray<Member> members_;
  Phase phase_ = Phase::acquire;
  std::size_t next_ = 0;  // the first key that is not held yet
  Server* server_ = nullptr;
  Turns* turns_ = nullptr;
  std::optional<RoutedLock> blocking_lock_;

  GroupedBy<Server, Contender*> to_prefetch_;
  Clock::time_point asked_at_{};  // when the acquires from `next_` on were begun
  bool is_waiting_ = false;       // the key `next_` has needed more than one step
  bool has_waited_ = false;       // since the keys were last given back
  Clock::time_point looked_ahead_at_{};
  Clock::time_point extend_at_ = Clock::time_point::max();
  std::optional<Extension> extension_;
  std::optional<ReleaseOperation> releasing_;
  Clock::time_point paused_until_{};
  bool is_last_round_ = false;
  bool breaks_deadlocks_ = false;
  std::optional<DeadlockWatch> deadlock_watch_;  // of the wait for the key `next_`
};

}  // namespace memcachedlock::detail
