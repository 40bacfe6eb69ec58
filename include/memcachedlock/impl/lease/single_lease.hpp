// The lease of a key at one server: a whole lock, or one replica of a majority.
#pragma once

#include <atomic>
#include <chrono>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "../waiting/handoff.hpp"
#include "joint_entries.hpp"
#include "key_lease.hpp"

namespace memcachedlock::detail {

/// Whether a release waits for the answers of the servers.
enum class Await {
  always,
  if_contended,  ///< not if no other client is known to want the lock, as for unlock()
  never          ///< background threads make the requests
};

struct ReleaseOptions {
  Await await = Await::always;
  bool honor_at_least = true;
  bool warn_of_loss = false;  ///< because the program does not get the outcome
};

/// One key's part in an extension or a release. Only a majority has several replicas of a key.
struct ReplicaCall {
  std::shared_ptr<SingleLease> replica;
  std::size_t key = 0;   ///< the index of its KeyLease among those of the operation
  std::size_t rank = 0;  ///< its index in Replicas
};

struct RenewalCall : ReplicaCall {
  std::chrono::milliseconds length{0};
  bool is_renewed = false;
  std::exception_ptr error;  ///< if there is none and the replica is not renewed, it is lost
};

struct ReleaseCall : ReplicaCall {
  bool was_held = false;        ///< the lease ran until the release began
  bool had_lapsed = false;      ///< it was hidden, and a renewal was overdue
  bool should_keep = false;     ///< the key stays reserved for LockOptions::at_least
  bool is_handed_over = false;  ///< the next thread of this process holds the lock
  std::optional<Release> outcome;
  std::string error;  ///< why the outcome is `unavailable`
};

/// A KeyLease that is its own only replica. While the server list changes, it has an entry at each
/// of two home servers.
class SingleLease final : public KeyLease {
 public:
  explicit SingleLease(Granted&& granted);
  /// Adds the entry at a second home server, whose fencing token counts. Must be called before
  /// other threads know the lease.
  void add(Granted&& second);
  /// Must be called once, after add(): see WatchedEntry.
  void watch_for_restarts() noexcept;
  /// Returns whether `inner` has a restart guard that this lease, which is that of a ZLock, lacks.
  [[nodiscard]] bool lacks_guard_of(const LockSpec& inner) const noexcept;
  /// Decides by that guard whether the level may enter, and writes `^granted` if so. Returns
  /// nothing if a server has lost the lease, which is then lost. Throws Unavailable, ServerError.
  [[nodiscard]] std::optional<Admission> admit(const LockSpec& inner);
  /// Lets the entries return after a restart from now on.
  void adopt_guard() noexcept;

  /// Begins new leases, which are never shorter than before, for replicas at one server. Use
  /// Extension (extension.hpp), which also judges the outcome for each key.
  static void extend(std::span<RenewalCall> calls) noexcept;
  /// Releases replicas at one server. Use ReleaseOperation (release_operation.hpp), as above.
  static void release(std::span<ReleaseCall> calls, ReleaseOptions options) noexcept;
  /// Calls release() in a background thread of the server. Returns false if there is no such
  /// thread.
  [[nodiscard]] bool release_async(ReleaseOptions options) noexcept;

  /// Keeps the lock reserved for its owner for `time`, though no thread holds it. If the owner has
  /// not resumed it by then, `on_expiry` is called in the background. Returns false if the lease is
  /// lost, or may be.
  bool reserve(std::chrono::milliseconds time, std::function<void()> on_expiry);
  /// Turns the reservation into a lease of at least `length`. Returns false if another client holds
  /// the lock, or may. Throws Unavailable, ServerError.
  bool resume(std::chrono::milliseconds length);

  /// Returns the id of the entry at the server where the key was acquired first.
  [[nodiscard]] const std::string& acquisition_id() const noexcept {
    return entries_.first().own.acquisition_id;
  }
  [[nodiscard]] FencingToken only_token() const override { return event_token(); }
  [[nodiscard]] FencingToken event_token() const noexcept override {
    return entries_.first().own.fence;
  }
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const override;
  [[nodiscard]] Clock::time_point valid_until() const override { return entries_.valid_until(); }
  void start_renewal() override;
  [[nodiscard]] Replicas begin_extension(ExtendReason /*reason*/) override { return {shared()}; }
  [[nodiscard]] Replicas begin_release() noexcept override { return {shared()}; }
  [[nodiscard]] Release end_release(const ReplicaOutcomes& outcomes) noexcept override {
    return outcomes.front().value_or(Release::lost);
  }
  void remove_now() noexcept override;
  void remove_async() noexcept override;

 private:
  /// Ends a reservation that was not resumed, so that waiters need not wait until it expires.
  class ReservationTimer final : public Scheduler::Task {
   public:
    explicit ReservationTimer(SingleLease& lease) : lease_(lease) {}
    std::optional<Scheduler::Times> run(std::chrono::milliseconds limit) override;
    void on_stop() override;

   private:
    SingleLease& lease_;
  };

  [[nodiscard]] std::chrono::milliseconds last_lease_length() const override {
    return entries_.last_lease_length();
  }
  [[nodiscard]] std::shared_ptr<SingleLease> shared() { return {shared_from_this(), this}; }
  [[nodiscard]] HeldEntry& first_entry() noexcept { return entries_.first().own; }

  static void renew(std::span<RenewalCall> calls, RenewalKind kind) noexcept;
  static void renew_in_one_request(std::span<RenewalCall> calls, RenewalKind kind);
  [[nodiscard]] bool may_renew(RenewalKind kind) const;

  void stop_holding(ReleaseCall& call, ReleaseOptions options);
  static void keep_for_at_least(std::span<ReleaseCall> calls) noexcept;
  static void retry_at_least(std::span<const ReleaseCall> calls) noexcept;
  [[nodiscard]] bool needs_reservation() const;
  void warn_of_early_end() const noexcept;
  static void remove_in_shared_requests(std::span<ReleaseCall> calls, Await await) noexcept;
  [[nodiscard]] bool may_share_removal(const ReleaseCall& call, Await await);
  void remove_or_hand_over(ReleaseCall& call, Await await) noexcept;
  void conclude_release(ReleaseCall& call);

  void start_reservation_timer(Clock::time_point end) noexcept;
  void stop_background_work() noexcept;

  const Cohort cohort_;
  JointEntries entries_;
  Mutex mutex_{Mutex::lease};                      // one operation of the owner at a time
  std::atomic<bool> is_kept_for_at_least_{false};  // reserved after its release, for no owner
  std::function<void()> on_expiry_ MCL_GUARDED_BY(mutex_);
  std::atomic<bool> has_timer_{false};
  ReservationTimer timer_{*this};
};

}  // namespace memcachedlock::detail
