// A lock that is kept at three servers. A client holds it as long as it holds it at two of them.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <map>
#include <memory>
#include <optional>
#include <stop_token>
#include <string_view>

#include "lease/lease_view.hpp"
#include "lease/loss_signal.hpp"
#include "lease/single_lease.hpp"
#include "memcachedlock/observer.hpp"
#include "platform/mutex.hpp"
#include "platform/process.hpp"
#include "platform/scheduler.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

/// The number of servers that keep a key, and the number that makes a majority.
constexpr std::size_t copies = 3;
constexpr std::size_t most_copies = copies / 2 + 1;

/// Returns the lock of a key at one of its servers, called a copy. It is an ordinary lock that is
/// not renewed by itself, so that a waiting client does not keep others out for long.
[[nodiscard]] SharedSpec copy_spec(const LockSpec& whole, std::size_t at, RestartGuard guard);
/// The copies that a client holds; null for those that it does not.
using HeldCopies = std::array<std::shared_ptr<SingleLease>, copies>;
/// Returns how long a majority of the leases still runs.
[[nodiscard]] std::chrono::milliseconds majority_lease(const HeldCopies& held);

/// Throws Unavailable if the server of the copy is known to be silent, so that nobody waits for it.
void throw_if_silent(const LockAt& copy);
/// To be called after a request has failed. If that took long, the server is silent from now on.
void watch_if_slow(const LockAt& copy, Clock::time_point began) noexcept;

/// The holding of a majority of the copies. Only readers have one at the same moment: two
/// majorities share a copy, and a writer is alone in it. Once lost, it stays lost.
///
/// If the lock is renewed, or lost() was called, the thread for callbacks checks regularly whether
/// the majority still stands. If it is renewed, background threads also acquire missing copies. A
/// lost copy is acquired again only after the others were due for renewal, because an operator may
/// have freed the whole lock.
///
/// Thread safe.
class MajorityLease final : public LeaseView,
                            public Scheduler::Task,
                            public std::enable_shared_from_this<MajorityLease> {
 public:
  using Times = Scheduler::Times;

  MajorityLease(SharedSpec whole, HeldCopies held);
  /// Returns whether the copies are a majority. If so, and if LockOptions::renew is set, they are
  /// renewed from now on.
  [[nodiscard]] bool begin();
  /// Adds a level for the holder, without a request. False if it has released the lock. Throws
  /// LeaseLost if the lock is lost, and WouldDeadlock if a reader wants to write.
  [[nodiscard]] bool enter_again(const LockSpec& inner);

  /// Leaves one level; the last one releases the lock. Returns `released` if the lock was held
  /// until now and enough copies are free for the next holder. If `awaits` is false, that may only
  /// mean that the requests were sent.
  Release release(bool awaits) noexcept;
  /// Extends the leases of all copies. False if the lock is lost. If too few could be extended,
  /// throws Unavailable or ServerError, and the old leases run on.
  bool extend();
  /// extend() for an acquire: acquires no missing copy, and notifies no observer.
  bool extend_copies();
  void waive_at_least();

  [[nodiscard]] bool owns() const override { return remaining().count() > 0; }
  [[nodiscard]] std::chrono::milliseconds remaining() const override;
  /// Always throws InvalidKey, because there is a token for each server.
  [[nodiscard]] FencingToken fencing_token(std::string_view key) const override;
  [[nodiscard]] FencingToken fencing_token() const override { return fencing_token({}); }
  /// Returns the tokens of the acquire, each under a name of its copy. Two holders have at least
  /// one copy in common. The later holder has the higher token for each common copy.
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const override;
  [[nodiscard]] const LockSpec* any_spec() const override { return whole_.get(); }
  [[nodiscard]] std::stop_token lost() const override;
  [[nodiscard]] bool is_reporting_loss() const override { return loss_.is_reporting(); }

  std::optional<Times> run(std::chrono::milliseconds limit) override;

 private:
  class ReacquireTask;

  [[nodiscard]] HeldCopies held() const;
  void renew_as_asked(const LockOptions& options);
  void renew(SingleLease& copy) const;
  [[nodiscard]] bool stands();
  static Release release_copy(SingleLease& copy, bool awaits) noexcept;
  std::optional<Times> withdraw_after_lease();
  void watch() const;
  [[nodiscard]] Times next_check() const;
  void reacquire_missing();
  /// Adds a copy that was acquired in the background. False if the lock is not held any more, so
  /// that the caller must release the copy.
  [[nodiscard]] bool add(std::size_t at, const std::shared_ptr<SingleLease>& copy);
  void end_reacquires() noexcept;
  void announce_loss();
  void notify(EventKind kind, std::string_view detail = {},
              Release outcome = Release::released) const noexcept;

  const SharedSpec whole_;
  std::array<FencingToken, copies> tokens_{};  // those of the acquire
  const Clock::time_point since_ = Clock::now();
  const unsigned generation_ = process_generation();
  std::atomic<Clock::time_point> limit_;  // LockOptions::max_hold
  std::atomic<bool> renews_{false};
  mutable std::atomic<bool> is_watched_{false};
  mutable LossSignal loss_;
  mutable Mutex mutex_;
  HeldCopies held_ MCL_GUARDED_BY(mutex_);
  unsigned levels_ MCL_GUARDED_BY(mutex_) = 1;
  bool is_over_ MCL_GUARDED_BY(mutex_) = false;                        // lost, or released
  mutable Clock::time_point promised_until_ MCL_GUARDED_BY(mutex_){};  // by remaining()
  std::array<std::weak_ptr<ReacquireTask>, copies> reacquire_tasks_ MCL_GUARDED_BY(mutex_);
  std::array<Clock::time_point, copies> missed_ MCL_GUARDED_BY(mutex_){};  // when found missing
};

}  // namespace memcachedlock::detail
