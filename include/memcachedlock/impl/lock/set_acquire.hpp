// Acquires all keys of a lock object, whether it has one or several.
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

/// Acquires all keys or none, in the global lock order, with one KeyAcquire per key.
///
/// While it waits for a key, it holds only earlier keys, so sets cannot deadlock. It extends the
/// leases of those keys when half of a lease has elapsed. If one of them is lost, it releases all
/// keys and starts over.
class SetAcquire final : public Operation {
 public:
  /// The acquire stores its results in `hold`, and skips the keys that `hold` already marks as
  /// unprotected. Keeps references to all three arguments. Does not contact memcached.
  SetAcquire(const LockKeys& keys, LockHold& hold, WaitContext& wait);
  /// Releases all keys unless the acquire has succeeded. An asynchronous acquire releases them in
  /// the background.
  ~SetAcquire() override;

  /// Enables deadlock detection, which lets the acquire proceed without a key whose holder is
  /// waiting for the calling thread. Call it only for a blocking acquire, before the first step.
  void break_deadlocks() noexcept { breaks_deadlocks_ = true; }
  /// Reports the steps of each key's acquire to `turns`. Call it only before the first step.
  void use(Turns& turns) noexcept { turns_ = &turns; }

  std::optional<NextStep> step(bool cancelled) override;
  void abandon() noexcept override;

  [[nodiscard]] bool has_succeeded() const noexcept { return phase_ == Phase::succeeded; }
  /// Returns the server that the next step will contact.
  [[nodiscard]] Server& server() const noexcept { return *server_; }
  /// Returns the lock that could not be acquired. Meaningful only after a timeout.
  [[nodiscard]] RoutedLock blocking_lock() const {
    return blocking_lock_.value_or(RoutedLock(keys_.specs[0]));
  }

 private:
  enum class Phase { prefetch, acquire, extend, pause, roll_back, succeeded };

  /// Replaces std::monostate, with which g++ would zero-fill all 2 KB of each Member.
  struct NoAcquire {
    NoAcquire() noexcept {}  // NOLINT(*-use-equals-default)
  };
  struct Member {
    std::variant<NoAcquire, SingleAcquire, MajorityAcquire> storage;
    KeyAcquire* acquire = nullptr;  ///< points into `storage` while it is in progress
    bool is_skipped = false;        ///< an enclosing hold proceeds without this key
  };

  std::optional<NextStep> begin_next_key();
  void begin(std::size_t key);
  std::optional<NextStep> prefetch();
  std::optional<NextStep> step_key(bool cancelled);
  std::optional<NextStep> keep_waiting(NextStep next_step);
  std::optional<NextStep> begin_extension();
  std::optional<NextStep> step_extension();
  std::optional<NextStep> finish();
  std::optional<NextStep> start_over(Clock::time_point time);
  std::optional<NextStep> step_roll_back();

  /// Returns the next step of the wait, or nullopt if a deadlock was detected and the acquire
  /// proceeds without the current key.
  std::optional<NextStep> watch_for_deadlock(NextStep next_step);
  /// Calls look_ahead() if it is due, and returns when it is due next.
  Clock::time_point watch_later_records();
  void schedule_extension(const KeyHold& key);
  [[nodiscard]] bool needs_fresh_leases() const;
  [[nodiscard]] bool holds_all_so_far() const;
  void end(std::size_t key) noexcept;
  void end_from(std::size_t key) noexcept;
  Server* release_prefetched(std::size_t key, Server& target_server) noexcept;
  void leave() noexcept;
  void roll_back() noexcept;

  const LockKeys& keys_;
  LockHold& hold_;
  WaitContext& wait_;
  SmallArray<Member> members_;
  Phase phase_ = Phase::acquire;
  std::size_t current_key_ = 0;  // the first key that is not held yet
  Server* server_ = nullptr;
  Turns* turns_ = nullptr;
  std::optional<RoutedLock> blocking_lock_;

  GroupedBy<Server, Contender*> to_prefetch_;
  Clock::time_point started_at_{};  // when the acquires of the remaining keys started
  bool is_waiting_ = false;         // the current key has needed more than one step
  bool has_waited_ = false;         // some key was contended or guarded since the last rollback
  Clock::time_point looked_ahead_at_{};
  Clock::time_point extend_at_ = Clock::time_point::max();
  std::optional<Extension> extension_;
  std::optional<ReleaseOperation> releasing_;
  Clock::time_point paused_until_{};
  bool is_last_round_ = false;
  bool breaks_deadlocks_ = false;
  std::optional<DeadlockWatch> deadlock_watch_;  // watches the wait for the current key
};

}  // namespace memcachedlock::detail
