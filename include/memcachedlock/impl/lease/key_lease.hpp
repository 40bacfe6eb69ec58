// The lease of one key, held either at a single server or at a majority of three.
//
// The lease at each server is a *replica*, and its index (0 to 2) is its *rank*.
// spec/renewal_policy.hpp defines *unexposed* and *provisional* leases. The *watchdog* is a
// background task that reports a loss.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <memory>
#include <optional>
#include <stop_token>
#include <string>
#include <string_view>

#include "../entry/held_entry.hpp"
#include "../platform/atfork_mutex.hpp"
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

/// The per-server leases that make up a KeyLease. An ordinary lock uses only the first element, and
/// a majority lock up to three. An element is null if the key is not held at that server.
using Replicas = std::array<std::shared_ptr<SingleLease>, max_replicas>;
/// The release outcome of each replica, or nullopt for a replica that was not held.
using ReplicaOutcomes = std::array<std::optional<Release>, max_replicas>;

/// Returns the worse of two outcomes: `lost` is worse than `unavailable`, which is worse than
/// `released`.
[[nodiscard]] constexpr Release worse_outcome(Release left, Release right) {
  if (left == Release::lost || right == Release::lost) return Release::lost;
  return left == Release::unavailable ? left : right;
}

enum class ExtendReason {
  /// The application asked for the extension. The LockOptions::max_hold period starts over, and the
  /// observer is notified.
  by_caller,
  /// An acquire extends a lease that is already held, for example while it waits for other keys.
  by_acquire
};

/// One owner's lease on one key. This base class manages the state, the loss signal, the watchdog,
/// the minimum lock time (`at_least`) and the observer events. Its RenewalPolicy decides how long
/// the lease should last, and subclasses manage the entries in memcached.
///
/// A lost lease never becomes held again, and a forked child does not hold its parent's leases. All
/// lock objects through which the owner has acquired the key reentrantly share one KeyLease. Thread
/// safe.
class KeyLease : public LeaseView, public std::enable_shared_from_this<KeyLease> {
 public:
  enum class State { held, reserved, lost, ended };

  [[nodiscard]] const LockSpec& spec() const noexcept final { return *lock_; }
  [[nodiscard]] bool is_held() const final { return time_left() > Clock::duration::zero(); }
  [[nodiscard]] std::chrono::milliseconds remaining() const final;
  [[nodiscard]] FencingToken token_of(std::string_view key) const final;
  [[nodiscard]] std::stop_token lost() final;
  [[nodiscard]] bool is_reporting_loss() const final { return loss_signal_.is_in_stop_callback(); }
  [[nodiscard]] std::string loss_advice() const final;
  void warn_if_lost() noexcept final;

  /// Returns the lock's configuration together with the server where it was first acquired.
  [[nodiscard]] const RoutedLock& routed_lock() const noexcept { return lock_; }
  [[nodiscard]] State state() const noexcept { return state_.load(); }
  /// Returns whether the lease was inherited through fork(). If so, its mutexes may stay locked
  /// forever and must not be used.
  [[nodiscard]] bool is_inherited() const noexcept {
    return process_generation_at_acquire_ != process_generation();
  }
  /// Returns the expiry of the lease according to the responses received so far.
  [[nodiscard]] virtual Clock::time_point valid_until() const = 0;
  /// Returns how much of a new lease the round trips of its acquire may have used up.
  [[nodiscard]] virtual Clock::duration round_trip_allowance() const {
    return 4 * lock_.server().round_trips().last();
  }
  /// Returns the time until which the key counts as held. This is normally valid_until(). It is
  /// later for a provisional lease, which can still be renewed after it has expired unless another
  /// client has taken the key.
  [[nodiscard]] Clock::time_point held_until() const;
  /// Returns the time at which the lease is declared lost. This is shortly before it expires, so
  /// that the holder can stop its work before another client acquires the lock.
  [[nodiscard]] Clock::time_point loss_deadline() const {
    return held_until() - lease_loss_margin(renewal_policy().current_length());
  }

  /// Returns whether loss_deadline() has passed.
  [[nodiscard]] bool is_nearly_expired() const {
    // Read the clock first. Otherwise a stall between the two reads could compare the current time
    // with a deadline that a renewal has since moved.
    const auto now = Clock::now();
    return now >= loss_deadline();
  }
  /// Arranges for `source` to be stopped when the lease is lost.
  void on_loss(const std::stop_source& source);
  /// Changes the state from held to lost. This runs no callbacks. announce_loss() is called later,
  /// by the background watchdog task or during the release.
  void mark_lost() const noexcept;
  /// Stops the tokens returned by lost() and notifies the observer. Idempotent.
  void announce_loss();
  /// Lets a background thread report a loss: calls announce_loss() if the lease is lost. Also logs
  /// a warning if the holder has never requested a stop token with lost(), because that holder
  /// would otherwise learn of the loss only at its release, which may never come.
  void announce_if_lost();
  /// Warns once that a ZLock has reentered this lost lease, which replaces the warning at unlock().
  void warn_of_unlocked_reentry() noexcept;
  /// Records that the application has learned of the loss through a result or an exception, so that
  /// warn_if_lost() stays silent. A token from lost() does not count, because nobody may check it.
  void note_reported_loss() noexcept { is_loss_reported_.store(true); }
  /// Schedules a report of the loss for 10 s after the lease expires, in case no release has
  /// reported it by then. Does nothing if the watchdog is already running, as it is for a lease
  /// with automatic renewal. Throws std::system_error if no thread can be started.
  void schedule_expiry_report();
  /// The error of the last background renewal, which is null if that renewal succeeded.
  using RenewalError = std::shared_ptr<const std::string>;
  [[nodiscard]] RenewalError renewal_error() const noexcept;
  void set_renewal_error(RenewalError error) noexcept;
  /// Returns whether the lease was lost. The result remains valid after the release.
  [[nodiscard]] bool was_lost() const { return state() == State::lost || loss_signal_.has_fired(); }

  [[nodiscard]] RenewalPolicy& renewal_policy() noexcept { return renewal_policy_; }
  [[nodiscard]] const RenewalPolicy& renewal_policy() const noexcept { return renewal_policy_; }
  /// Returns whether an unexposed lease was lost or given up before its `timeout` had elapsed.
  /// Either a provisional lease was not renewed in time (it lapsed), or a nested acquire released
  /// this lock so as not to hold it while waiting for another (it yielded).
  [[nodiscard]] bool has_lapsed_or_yielded() const;

  /// Starts renewing the lease in the background. If the lease needs no renewals, the background
  /// thread only confirms the grant, if that is still necessary. Throws std::system_error if a
  /// thread can't be started, which cannot happen shortly after prepare_renewal().
  virtual void start_renewal() = 0;
  /// Like start_renewal(), but if no thread can be started, the lease expires early and is reported
  /// as lost.
  void try_to_start_renewal() noexcept;
  /// Renews this replica of a majority lock for as long as `whole_lock` is to be renewed.
  void follow_renewal_of(KeyLease& whole_lock) noexcept;
  /// Prevents background renewals from extending the lease beyond `limit`.
  void limit_renewal(Clock::time_point limit) noexcept;
  /// Starts background renewal if the `options` of a reentrant acquire ask for it. Returns the
  /// request, which the hold must pass to withdraw_renewal_request() when it ends.
  [[nodiscard]] std::optional<RenewalRequest> renew_if_requested(const LockOptions& options);
  /// Limits a request from renew_if_requested() to `max_hold` from now on.
  void start_max_hold(RenewalRequest& request, std::chrono::milliseconds max_hold);
  /// Ends the effect of one hold's LockOptions::renew and `max_hold`.
  void withdraw_renewal_request(RenewalRequest request) noexcept;
  /// Starts each LockOptions::max_hold period over from now, and resumes background renewal if it
  /// had stopped.
  void restart_max_hold() noexcept;

  /// Returns when the minimum lock time (LockOptions::at_least) ends.
  [[nodiscard]] Clock::time_point at_least_end() const noexcept { return at_least_end_.load(); }
  void set_at_least_end(Clock::time_point end) noexcept { at_least_end_.store(end); }
  void waive_at_least() noexcept final { set_at_least_end({}); }

  /// Returns the per-server leases that an extension must renew.
  [[nodiscard]] virtual Replicas begin_extension(ExtendReason reason) = 0;
  /// Whether the lease has a quorum without one of its servers, ordered from worst to best.
  enum class Substitute { none, being_acquired, held };
  [[nodiscard]] virtual Substitute substitute_for(const Server& /*failed*/) const {
    return Substitute::none;
  }
  /// Returns the per-server leases that a release must free. Call end_release() afterward.
  [[nodiscard]] virtual Replicas begin_release() noexcept = 0;
  /// Returns the outcome of the release for the whole key.
  [[nodiscard]] virtual Release end_release(const ReplicaOutcomes& outcomes) noexcept = 0;
  /// Releases a lock that was never given to the application, without notifying the observer.
  /// Entries at servers that do not respond are removed in the background.
  virtual void remove_now() noexcept { remove_async(); }
  /// Like remove_now(), but leaves all requests to background threads.
  virtual void remove_async() noexcept = 0;

  /// Returns the fencing token to report to the observer, or {0, 0} for a majority lock, which has
  /// a separate token at each server.
  [[nodiscard]] virtual FencingToken fencing_token_for_events() const noexcept { return {}; }
  /// Notifies the observer of an event at the server of `lock_at_server`.
  void notify(const RoutedLock& lock_at_server, Event event) const noexcept;

  /// Tracks the owner's reentrant holds on the lease. Guarded by the mutex of the ReentryTable.
  struct Reentry {
    unsigned hold_count = 0;
    bool is_resuming_reservation = false;  ///< A thread of the owner is resuming the reservation.
  } reentry;
  /// State for diagnosing a thread that waits for a lock which it holds itself
  /// (acquire/self_wait.hpp).
  struct SelfWait {
    enum class Holder {
      acquiring_thread,
      unknown_thread,  ///< The lock object was moved, or its thread has called exit().
      none  ///< The application has released the lock, and a background thread completes the
            ///< release.
    };
    std::atomic<Holder> holder{Holder::acquiring_thread};
  } self_wait;
  /// If set, the text for loss_advice(). For example, it is set while the thread waits for a lock
  /// that it already holds, and kept if the lease expires during that wait.
  std::atomic<const char*> known_loss_cause{nullptr};

 protected:
  friend class Reservation;  // It moves the lease into and out of State::reserved.

  KeyLease(RoutedLock lock, std::chrono::milliseconds granted_length, bool is_unverified);

  /// Called at each run of the watchdog, the background task that reports a loss. Returns when to
  /// run it next, or nullopt to stop it. Overrides may do additional work, but must not send
  /// requests.
  virtual std::optional<Clock::time_point> on_watchdog_check();

  /// Throws std::system_error if the watchdog's thread can't be started.
  void start_watchdog();
  void stop_watchdog() noexcept;
  /// Returns the time of the watchdog's first check.
  [[nodiscard]] virtual Clock::time_point next_watchdog_check() const { return loss_deadline(); }
  /// Restarts the watchdog when the owner resumes a lock that it had reserved, so that stop tokens
  /// returned earlier by lost() still report a loss.
  void resume_watchdog();
  void notify_released(Release outcome) const noexcept;

  mutable std::atomic<State> state_{State::held};

 private:
  /// Declares the lease lost when it can no longer be renewed in time. The watchdog runs in a
  /// thread that never blocks on the network, so a slow server cannot delay it.
  class Watchdog final : public Scheduler::Task {
   public:
    explicit Watchdog(KeyLease& lease) : lease_(lease) {}
    std::optional<Scheduler::Times> run(std::chrono::milliseconds limit) override;
    [[nodiscard]] bool protects_lease() const noexcept override { return true; }

   private:
    KeyLease& lease_;
  };

  [[nodiscard]] Clock::duration time_left() const;
  [[nodiscard]] Clock::time_point inner_deadline() const noexcept {
    return renewal_policy_.requests().inner_deadline();
  }
  [[nodiscard]] const char* outage_advice() const;
  [[nodiscard]] bool has_reached_max_hold(Clock::time_point now) const;

  const RoutedLock lock_;
  const unsigned process_generation_at_acquire_ = process_generation();
  RenewalPolicy renewal_policy_;
  std::atomic<Clock::time_point> at_least_end_;
  LossSignal loss_signal_;
  RenewalError renewal_error_ MCL_GUARDED_BY(atfork_mutex);
  std::atomic<bool> is_loss_reported_{false};
  std::atomic<bool> has_warned_of_reentry_{false};
  enum class WatchdogMode { off, after_expiry, at_loss_deadline };
  std::atomic<WatchdogMode> watchdog_mode_{WatchdogMode::off};
  Watchdog watchdog_{*this};
};

}  // namespace memcachedlock::detail
