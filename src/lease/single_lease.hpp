// A lock that is held: how it is extended, renewed, released and lost. All lock types share it.
#pragma once

#include <atomic>
#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <stop_token>
#include <string>
#include <string_view>
#include <vector>

#include "entry/held_entry.hpp"
#include "lease/lease_renewal.hpp"
#include "lease/loss_signal.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/release.hpp"
#include "platform/scheduler.hpp"

namespace memcachedlock::detail {

class SingleLease;
class RenewedEntry;

enum class Renewed {
  done,
  lost,
  uncounted  ///< the old lease runs on, because the lock must be held at another server too
};

/// A renewal under way, and its outcome.
struct Renewal {
  RenewedEntry* kept;
  LeaseRenewal lease;
  std::optional<Renewed> outcome = {};  ///< nothing: others wrote first each time
  Server* missing = nullptr;            ///< uncounted: where the lock must be held, too
  std::string failure = {};             ///< uncounted: why the lease can't be renewed
  bool differs = false;                 ///< the trouble is that server lists differ
  Clock::time_point partial_end = {};   ///< no outcome: until when the lease counts anyway

  [[nodiscard]] std::string why_crowded() const;
};

/// Renews entries at one server, whose mutexes the caller has locked, in one round trip. Another
/// round, up to `rounds`, follows for those whose records others have changed meanwhile. Throws
/// Unavailable, ServerError; renewals without an outcome may then have succeeded or not.
///
/// A released entry has no record. So the caller must have checked the state of each holding under
/// the entry's mutex or the holding's, and kept that mutex locked since.
void renew_together(std::vector<Renewal*> open, std::chrono::milliseconds limit, int rounds);

/// One entry of a holding. A background thread of its server renews it from start() to stop().
class RenewedEntry final : public Scheduler::Task {
 public:
  RenewedEntry(SingleLease& holding, Granted&& granted)
      : own(std::move(granted)), holding_(holding) {}
  HeldEntry own;

  /// Throws std::system_error if the thread can't be started.
  void start();
  void stop() noexcept;
  /// Keeps further renewals from beginning.
  void pause() noexcept { renewing_.store(false); }
  /// Calls SingleLease::lapse() at `end`, in place of renewals.
  void lapse_at(Clock::time_point end) noexcept;

  /// The next entry of the holding, needed or not.
  [[nodiscard]] RenewedEntry* next() const noexcept { return next_seen_.load(); }
  void append(std::unique_ptr<RenewedEntry> next) noexcept;
  [[nodiscard]] SingleLease& holding() const noexcept { return holding_; }
  /// Whether a renewal counts, according to `seen`, the item of its server.
  bool counts(Renewal& renewal, const std::optional<SeenItem>& seen);

  /// Renewals at one server share a round trip.
  [[nodiscard]] const void* group() const noexcept override;
  void run_batch(Scheduler::Batch batch, std::chrono::milliseconds limit,
                 std::span<std::optional<Scheduler::Times>> again) override MCL_NO_ANALYSIS;
  void on_stop() override;

 private:
  struct InBackground;
  /// If a renewal is due, appends it and leaves the mutex locked. Else returns when to be called
  /// again.
  std::optional<Scheduler::Times> begin(Clock::time_point now, std::size_t index,
                                        std::vector<InBackground>& renewals) MCL_NO_ANALYSIS;
  /// Acts on the outcome, and unlocks the mutex.
  void end(InBackground& renewal, Clock::time_point started) MCL_NO_ANALYSIS;
  std::optional<Scheduler::Times> report(const InBackground& renewal);
  [[nodiscard]] Scheduler::Times next_times() const MCL_REQUIRES(own.mutex);
  [[nodiscard]] std::shared_ptr<Scheduler::Task> task();

  SingleLease& holding_;
  std::atomic<bool> renewing_{false};
  std::atomic<bool> scheduled_{false};  // at least once
  Clock::time_point next_renewal_ MCL_GUARDED_BY(own.mutex){};
  // When others wrote before a renewal: the CAS id, and the pause after that (0: they did not).
  std::uint64_t crowded_at_ MCL_GUARDED_BY(own.mutex) = 0;
  std::chrono::milliseconds crowded_pause_ MCL_GUARDED_BY(own.mutex){0};
  std::string last_error_ MCL_GUARDED_BY(own.mutex);
  std::unique_ptr<RenewedEntry> next_;
  std::atomic<RenewedEntry*> next_seen_{nullptr};
};

/// Returns until when a lock that is acquired now is renewed (LockOptions::max_hold).
[[nodiscard]] Clock::time_point limit_of(const LockOptions& options);

/// The entries of one holding, one at each home server of the key. At least one is needed, and the
/// lock is held while the leases of all needed ones run.
///
/// Thread safe.
class HomeEntries {
 public:
  HomeEntries(SingleLease& holding, Granted&& granted) : first_(holding, std::move(granted)) {}

  /// The entry by which the lock was acquired. It may not be needed any more.
  [[nodiscard]] RenewedEntry& first() noexcept { return first_; }
  [[nodiscard]] const RenewedEntry& first() const noexcept { return first_; }
  /// Calls `f` with each entry that is needed.
  template <class F>
  void for_each(const F& f) {
    for (RenewedEntry* one = &first_; one != nullptr; one = one->next()) {
      if (one->own.is_needed.load()) f(*one);
    }
  }
  [[nodiscard]] Clock::time_point until() const noexcept;
  /// Whether only the first entry is needed.
  [[nodiscard]] bool is_single() const noexcept;

  RenewedEntry& add(Granted&& granted);
  /// Begins new leases, no shorter than before, or with `reserves` leaves reservations. Throws
  /// Unavailable, ServerError.
  Renewed renew(std::chrono::milliseconds lease, bool reserves);
  /// Must be called before a longer lease begins, because after a restart of a server its guard
  /// waits for the longest lease that it knows.
  void register_lease(std::chrono::milliseconds lease);
  /// Whether a renewal counts, according to `seen`, the item of its server.
  bool counts(Renewal& renewal, const std::optional<SeenItem>& seen);
  /// Does in the background what an uncounted renewal needs to count the next time. Returns the
  /// error of the last time, if any.
  std::string complete_async(const Renewal& renewal);

  /// Removes the entries from all records. Throws Unavailable, ServerError.
  Release leave();
  void drop_all() noexcept;
  void drop_others() noexcept;  ///< all but the first
  void stop() noexcept;

 private:
  class CompleteTask;
  Renewed renew_at(RenewedEntry& one, std::chrono::milliseconds lease, bool reserves);
  void complete(RenewedEntry& one, Server* missing, std::chrono::milliseconds lease);
  void take(RenewedEntry& asking, Server& other);
  [[nodiscard]] bool is_held_at(const Server& server);
  void keep_only(RenewedEntry& one);

  RenewedEntry first_;
  Mutex mutex_;  // locked when entries are added or dropped
  std::string error_ MCL_GUARDED_BY(mutex_);
  std::atomic<bool> completing_{false};
};

/// A lock that is held from construction until it is released, withdrawn, reserved or lost. Once
/// lost, it stays lost. A forked child does not hold it. All lock objects that use it share its
/// lease.
///
/// Thread safe.
class SingleLease final : public std::enable_shared_from_this<SingleLease> {
 public:
  explicit SingleLease(Granted&& granted);
  /// Adds the entry at a second home server, whose fencing token counts. Must be called before
  /// other threads know the holding.
  void add(Granted&& second);

  [[nodiscard]] bool owns() const;
  [[nodiscard]] bool is_reserved() const { return state_.load() == State::reserved; }
  [[nodiscard]] std::chrono::milliseconds remaining() const;
  [[nodiscard]] FencingToken fencing_token() const noexcept { return entries_.first().own.fence; }
  [[nodiscard]] const LockSpec& spec() const noexcept { return *lock_at(); }
  /// The lock at the server where it was acquired first.
  [[nodiscard]] const LockAt& lock_at() const noexcept { return entries_.first().own.lock; }

  /// Begins a new lease, at least `lease` long and never shorter than before. Returns false if the
  /// lock is lost. Throws Unavailable; the old lease then runs on.
  bool extend(std::chrono::milliseconds lease);
  /// Extends several, those of one server in one round trip. Returns false if one of them is lost.
  /// Throws Unavailable, perhaps after some have been extended.
  static bool extend_together(const std::vector<std::shared_ptr<SingleLease>>& all,
                              std::chrono::milliseconds lease);
  Release release() { return leave(true, true).outcome; }
  /// The same, but does not wait for the answer if no other client is known to want the lock.
  void unlock();
  /// Calls release() in a background thread, for a caller that must not wait. Returns false if
  /// there is no such thread.
  bool release_async();
  /// Releases several. Those of one server share round trips, and if it is silent, wait no longer
  /// than one request. Null pointers are skipped, and their outcomes stay as they are. Without
  /// `may_keep`, LockOptions::at_least counts as over. Without `awaits`, each is released as by
  /// unlock().
  static void release_together(std::span<const std::shared_ptr<SingleLease>> all,
                               std::span<Release> outcomes, bool may_keep = true,
                               bool awaits = true) noexcept;
  /// Releases a lock that its caller never used, without an event.
  void remove_now() noexcept;
  /// The same in the background.
  void remove_async() noexcept;
  /// Keeps the lock reserved for its owner for `time`, though no thread holds it. If the owner has
  /// not taken it up by then, `on_lapse` is called in the background. Returns false if the lease is
  /// lost, or may be.
  bool reserve(std::chrono::milliseconds time, std::function<void()> on_lapse);
  /// Takes up the reservation: the lock is held again, for a full lease of at least `lease`.
  /// Returns false if another client holds it, or may. Throws as extend().
  bool resume(std::chrono::milliseconds lease);

  /// Starts to renew the lease in the background, or only to confirm it. Throws std::system_error
  /// if a thread can't be started, but not soon after prepare_renewal().
  void start_renewal();
  /// Starts to renew the lease, even if the lock was acquired without LockOptions::renew.
  /// LockOptions::max_hold is taken from the first options that ask for renewal.
  void renew_from_now_on(const LockOptions& options);
  /// Counts LockOptions::at_least and max_hold from now, if the lock was acquired after `began`.
  /// For sets of locks, which are of no use until all are held.
  void note_acquired(Clock::time_point began = {});
  /// Treats LockOptions::at_least as over.
  void waive_at_least() { acquired_at_.store(Clock::now() - spec().options.at_least); }

  /// A token that is stopped when the lock is lost. From now on, a background thread watches the
  /// lease, so that a loss is reported in time.
  [[nodiscard]] std::stop_token lost();
  /// Also requests `source` to stop when the lock is lost.
  void report_loss(const std::stop_source& source);
  /// Whether this thread is in a callback of lost().
  [[nodiscard]] bool is_reporting_loss() const { return loss_.is_reporting(); }

  // Both belong to ReentryTable, and are guarded by its mutex.
  unsigned holds = 0;        ///< how many levels its owner has entered
  bool is_resuming = false;  ///< a thread of its owner is taking up the reservation

 private:
  friend class RenewedEntry;
  friend class HomeEntries;
  enum class State { held, reserved, lost, over };

  /// Gives up the lease when it can't be renewed in time any more. Runs in a thread that never
  /// waits for the network, so that a slow server does not delay it.
  class LossWatch final : public Scheduler::Task {
   public:
    explicit LossWatch(SingleLease& holding) : holding_(holding) {}
    void start();
    void stop() noexcept;
    std::optional<Scheduler::Times> run(std::chrono::milliseconds limit) override;

   private:
    [[nodiscard]] std::shared_ptr<Scheduler::Task> task();
    SingleLease& holding_;
    std::atomic<bool> is_on_{false};
  };

  /// A release under way.
  struct Leaving {
    bool in_time = false;  ///< the lease had not run out
    bool was_held = false;
    bool keeps = false;   ///< the key is kept for a while (LockOptions::at_least)
    bool passed = false;  ///< the next thread holds it
    Release outcome = Release::lost;
    std::string failure = {};
  };
  struct Together;  // of several
  Leaving leave(bool may_keep, bool awaits);
  [[nodiscard]] Leaving begin_release(bool may_keep) MCL_REQUIRES(mutex_);
  void end_release(Leaving& leaving) MCL_REQUIRES(mutex_);
  void report(const Leaving& leaving);
  /// When LockOptions::at_least ends.
  [[nodiscard]] Clock::time_point kept_until() const;
  /// What is left of LockOptions::at_least, and the lease by which the key is kept for that time.
  [[nodiscard]] std::chrono::milliseconds left_to_keep() const;
  [[nodiscard]] std::chrono::milliseconds lease_to_keep() const;
  /// Keeps the key reserved for nobody, for what is left of LockOptions::at_least.
  void keep();

  std::optional<Scheduler::Times> lapse();
  void lapse_at_exit();
  void begin_limit(const LockOptions& options);
  [[nodiscard]] bool is_live() const;
  /// When the lease is given up: some time before its end, so that the holder can stop before
  /// another client holds the lock.
  [[nodiscard]] Clock::time_point watch_until() const;
  [[nodiscard]] Clock::duration time_left() const;
  /// Changes the state from held to lost. The LossWatch or the release announces it.
  void lose() const;
  void announce_loss();
  void announce_extension();
  void notify(const LockAt& at, EventKind kind, std::chrono::nanoseconds duration = {},
              std::string_view detail = {}, Release outcome = Release::released) const;

  const Cohort cohort_;
  HomeEntries entries_;
  const unsigned generation_;
  Mutex mutex_;  // one operation of its owner at a time; locked before those of its entries
  mutable std::atomic<State> state_{State::held};
  std::atomic<bool> renews_;
  std::atomic<Clock::time_point> acquired_at_;
  std::atomic<Clock::time_point> limit_;  // the lease is not renewed beyond this
  std::atomic<bool> is_kept_{false};      // reserved after its release, for nobody
  std::function<void()> on_lapse_ MCL_GUARDED_BY(mutex_);
  LossSignal loss_;
  LossWatch watch_{*this};
};

}  // namespace memcachedlock::detail
