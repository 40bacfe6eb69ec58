// The lease of one key, whether one server keeps it or a majority of three.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <memory>
#include <optional>
#include <stop_token>
#include <string_view>

#include "../entry/held_entry.hpp"
#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"
#include "../spec/lock_spec.hpp"
#include "../spec/renewal_policy.hpp"
#include "lease_view.hpp"
#include "loss_signal.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

class SingleLease;

/// The leases at single servers of which a KeyLease consists, by rank; null for those it lacks.
using Replicas = std::array<std::shared_ptr<SingleLease>, max_replicas>;
/// The outcome of the release of each replica; nothing for those that were not held.
using ReplicaOutcomes = std::array<std::optional<Release>, max_replicas>;

/// Returns `lost` if one outcome is, else `unavailable` if one is.
[[nodiscard]] constexpr Release worst(Release one, Release other) {
  if (one == Release::lost || other == Release::lost) return Release::lost;
  return one == Release::unavailable ? one : other;
}

enum class ExtendReason {
  by_caller,  ///< restarts LockOptions::max_hold, and is reported to the observer
  by_acquire  ///< keeps what an acquire has got while it waits for the rest
};

/// One owner's lease on one key. This class has the state, the loss signal, the watchdog, the time
/// of `at_least`, and the events. Its RenewalPolicy says how long it should last. Its subclasses
/// know what memcached keeps.
///
/// A loss is final. A forked child holds nothing. All lock objects through which the owner has
/// entered the key share the lease. Thread safe.
class KeyLease : public LeaseView, public std::enable_shared_from_this<KeyLease> {
 public:
  enum class State { held, reserved, lost, ended };

  [[nodiscard]] const LockSpec& spec() const noexcept final { return *lock_; }
  [[nodiscard]] bool is_held() const final { return time_left() > Clock::duration::zero(); }
  [[nodiscard]] std::chrono::milliseconds remaining() const final;
  [[nodiscard]] FencingToken token_of(std::string_view key) const final;
  [[nodiscard]] std::stop_token lost() final;
  [[nodiscard]] bool is_reporting_loss() const final { return loss_.is_reporting(); }
  [[nodiscard]] const char* loss_advice() const noexcept final;
  void warn_if_lost() noexcept final;

  /// Returns the lock at the server where it was acquired first.
  [[nodiscard]] const RoutedLock& routed_lock() const noexcept { return lock_; }
  [[nodiscard]] State state() const noexcept { return state_.load(); }
  /// Returns whether the lease belongs to the parent of this process. Its mutexes may then stay
  /// locked for ever.
  [[nodiscard]] bool is_inherited() const noexcept { return generation_ != process_generation(); }
  /// Returns the end of the lease, as far as the answers so far show it.
  [[nodiscard]] virtual Clock::time_point valid_until() const = 0;
  /// Returns until when the key counts as held: valid_until(), or later while it can be resumed.
  [[nodiscard]] Clock::time_point held_until() const;
  /// Returns when the lease is given up as lost. That is before its end, so that the holder can
  /// stop before another client holds the lock.
  [[nodiscard]] Clock::time_point loss_deadline() const {
    return held_until() - loss_margin(last_lease_length());
  }

  /// Whether that time has come.
  [[nodiscard]] bool is_nearly_expired() const {
    const auto now = Clock::now();  // first, because a renewal may come between the two
    return now >= loss_deadline();
  }
  /// Also requests `source` to stop when the lease is lost.
  void on_loss(const std::stop_source& source);
  /// Changes the state from held to lost. The watchdog or the release announces that.
  void mark_lost() const noexcept;
  /// Stops the tokens of lost(), and notifies the observer. Only the first call does so.
  void announce_loss();
  /// Announces a loss for a background thread. Warns if the holder has not asked for
  /// lost(), because it may never release the lock.
  void announce_if_lost();
  /// Notes that a result, an exception or a token of lost() has told the program of the loss.
  void note_reported_loss() noexcept { is_loss_reported_.store(true); }
  /// Announces the end of the lease in 10 s, unless a release reports it first. For leases without
  /// a watchdog, which would slow every acquire down. Throws as start_watchdog() does.
  void watch_overrun();
  /// Returns whether the lease was lost, also after its release.
  [[nodiscard]] bool was_lost() const { return state() == State::lost || loss_.has_fired(); }

  [[nodiscard]] RenewalPolicy& renewal_policy() noexcept { return renewal_policy_; }
  [[nodiscard]] const RenewalPolicy& renewal_policy() const noexcept { return renewal_policy_; }
  /// Returns for how long the lease was last granted or renewed. That may be less than its length
  /// while it grows, before a confirmation, and at the end of `max_hold`.
  [[nodiscard]] virtual std::chrono::milliseconds last_lease_length() const = 0;
  /// Returns the lease that a renewal asks for now.
  [[nodiscard]] std::chrono::milliseconds next_lease_length() const {
    return renewal_policy_.next_length(last_lease_length());
  }
  /// Returns whether a hidden lease has ended while a whole one would still run. It is also
  /// true once an inner level has given an unseen lease up, however long that level then waits.
  [[nodiscard]] bool has_ended_unexposed() const;

  /// Starts to renew the lease in the background, or only to confirm it. Throws std::system_error
  /// if a thread can't be started, but not soon after prepare_renewal().
  virtual void start_renewal() = 0;
  /// The same, but without a thread the lease ends early, and its loss is reported.
  void try_to_start_renewal() noexcept;
  /// Renews the lease until `limit`, whatever its options say.
  void renew_until(Clock::time_point limit) noexcept;
  /// Starts the renewal if an inner level asks for it.
  void renew_if_requested(const LockOptions& options) noexcept;
  /// Counts RenewalPolicy::limit() from now.
  void restart_max_hold() noexcept;

  /// Returns when LockOptions::at_least ends.
  [[nodiscard]] Clock::time_point at_least_end() const noexcept { return at_least_end_.load(); }
  void set_at_least_end(Clock::time_point end) noexcept { at_least_end_.store(end); }
  void waive_at_least() noexcept final { set_at_least_end({}); }

  /// Returns the replicas that an extension must renew.
  [[nodiscard]] virtual Replicas begin_extension(ExtendReason reason) = 0;
  /// Returns the replicas that a release must free. Follow it with end_release().
  [[nodiscard]] virtual Replicas begin_release() noexcept = 0;
  /// Returns the outcome of the release for the whole key.
  [[nodiscard]] virtual Release end_release(const ReplicaOutcomes& outcomes) noexcept = 0;
  /// Frees a key that no caller has used, without an event. What the servers don't answer is
  /// removed in the background.
  virtual void remove_now() noexcept { remove_async(); }
  /// The same without a request of the calling thread.
  virtual void remove_async() noexcept = 0;

  /// Returns the fencing token for events: {0, 0} if the lease has several.
  [[nodiscard]] virtual FencingToken event_token() const noexcept { return {}; }
  /// Notifies the observer of an event at the server of `at`.
  void notify(const RoutedLock& at, Event event) const noexcept;

  /// The owner's use of the lease. The mutex of the ReentryTable guards it.
  struct Reentry {
    unsigned hold_count = 0;
    bool is_resuming = false;  ///< a thread of the owner is resuming the reservation
  } reentry;
  /// See acquire/self_wait.hpp.
  struct SelfWait {
    std::atomic<bool> is_possible{true};  ///< no longer once the lock object has moved
    std::atomic<const char*> advice{
        nullptr};  ///< while such a wait lasts, or has outlasted the lease
  } self_wait;

 protected:
  explicit KeyLease(RoutedLock lock);

  /// Returns when the watchdog must check the lease next; nothing if no more. Subclasses may do
  /// more work here, but make no request.
  virtual std::optional<Clock::time_point> watch();

  /// Throws std::system_error if its thread can't be started.
  void start_watchdog();
  void stop_watchdog() noexcept;
  /// Returns when the watchdog is to check the lease first.
  [[nodiscard]] virtual Clock::time_point first_check() const { return loss_deadline(); }
  /// Starts the watchdog again after a reservation, for the tokens that lost() has returned before.
  void resume_watchdog();
  void notify_released(Release outcome) const noexcept;

  mutable std::atomic<State> state_{State::held};

 private:
  /// Gives the lease up when it can't be renewed in time any more. It runs in a thread that never
  /// waits for the network, so that a slow server does not delay it.
  class Watchdog final : public Scheduler::Task {
   public:
    explicit Watchdog(KeyLease& lease) : lease_(lease) {}
    std::optional<Scheduler::Times> run(std::chrono::milliseconds limit) override;

   private:
    KeyLease& lease_;
  };

  [[nodiscard]] Clock::duration time_left() const;
  [[nodiscard]] bool has_reached_max_hold(Clock::time_point now) const;

  const RoutedLock lock_;
  const unsigned generation_ = process_generation();
  RenewalPolicy renewal_policy_;
  std::atomic<Clock::time_point> at_least_end_;
  LossSignal loss_;
  std::atomic<bool> is_loss_reported_{false};
  enum class Watched { no, for_overrun, closely };
  std::atomic<Watched> watched_{Watched::no};
  Watchdog watchdog_{*this};
};

}  // namespace memcachedlock::detail
