// Renews a holder's entry in a lock's memcached item at one server, either in the background or on
// behalf of a caller.
#pragma once

#include <atomic>
#include <chrono>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "../entry/held_entry.hpp"
#include "../platform/scheduler.hpp"
#include "key_lease.hpp"
#include "lease_renewal.hpp"
#include "restart_watch.hpp"

namespace memcachedlock::detail {

class RenewedEntry;

enum class RenewalOutcome {
  done,
  lost,
  /// The renewal does not count, typically because the key must also be held at another server. The
  /// previous lease remains valid.
  misplaced
};

/// A renewal in progress, and its outcome.
struct Renewal {
  RenewedEntry* entry;
  LeaseRenewal requests;
  /// Empty if every attempt conflicted with another writer.
  std::optional<RenewalOutcome> outcome = {};
  /// If the outcome is `misplaced`, the additional server at which the key must be acquired because
  /// the server list is changing.
  Server* server_without_entry = nullptr;
  /// For `misplaced`: the reason why the lease can't be renewed.
  std::string error = {};
  /// Whether `error` came from a ServersDiffer exception.
  bool is_server_list_mismatch = false;
  /// If the entry was written but its memcached item expires before the new lease would, the time
  /// until which the lease is valid anyway. Used only if `outcome` is empty.
  Clock::time_point partial_renewal_end = {};

  /// Returns the error text for a renewal without an outcome.
  [[nodiscard]] std::string conflict_message() const;
};

/// Renews entries at one server in a single round trip. Renewals that conflict with other writers
/// are retried, for up to `rounds` round trips in total. Throws Unavailable, ServerError, in which
/// case the renewals without an outcome may or may not have been applied.
///
/// REQUIRES: the caller holds the mutex of each entry, and has checked the state of its lease under
/// that mutex or the lease's. Otherwise a renewal could restore an entry that was released.
void renew_in_shared_round_trips(std::vector<Renewal*> pending, std::chrono::milliseconds limit,
                                 int rounds);

/// One entry of a lease. A background thread of its server renews it from start() to stop().
class RenewedEntry final : public Scheduler::Task {
 public:
  /// The interface to all entries of the lease. There are two during a server list change.
  class Siblings {
   public:
    /// Returns true if the key is held at every server required by `versioned`, which is the
    /// metadata of the renewal's server. Drops the entries at servers that are no longer required.
    virtual bool reconcile_placement(Renewal& renewal,
                                     const std::optional<VersionedMetadata>& versioned) = 0;
    /// Starts a background task that fixes what made the renewal `misplaced`, usually by acquiring
    /// the key at a second server. Returns the error of the previous such task, if any.
    virtual std::string repair_placement_async(const Renewal& renewal) = 0;
    /// Returns the oldest entry that has not been dropped, or null if there is none.
    [[nodiscard]] virtual const RenewedEntry* oldest_needed_entry() const noexcept = 0;

   protected:
    ~Siblings() = default;
  };

  RenewedEntry(KeyLease& lease, Siblings& siblings, Granted&& granted)
      : own(std::move(granted)), watched(lease, own), lease_(lease), siblings_(siblings) {}
  HeldEntry own;
  WatchedEntry watched;

  /// Throws std::system_error if the thread can't be started.
  void start();
  void stop() noexcept;

  /// Returns the next entry in the lease's linked list, including dropped entries, or null at the
  /// end.
  [[nodiscard]] RenewedEntry* next() const noexcept { return published_next_.load(); }
  void append(std::unique_ptr<RenewedEntry> next) noexcept;
  [[nodiscard]] const RenewalPolicy& renewal_policy() const noexcept {
    return lease_.renewal_policy();
  }
  [[nodiscard]] Siblings& siblings() const noexcept { return siblings_; }

  /// Groups the scheduled renewals by server, so that those at one server share a round trip.
  [[nodiscard]] const void* group() const noexcept override { return &own.lock.server(); }
  [[nodiscard]] double batch_share() const noexcept override;
  [[nodiscard]] bool can_wait() const noexcept override;
  void run_batch(Scheduler::Batch batch, std::chrono::milliseconds limit,
                 std::span<std::optional<Scheduler::Times>> again) override;

 private:
  struct BackgroundRenewal;
  /// If a renewal is due, appends it to `renewals` and leaves the entry's mutex locked. Otherwise
  /// returns when to run again, if at all. Thread-safety analysis can't follow the conditional
  /// locking, but run_batch() calls end() for every appended renewal.
  std::optional<Scheduler::Times> begin(Clock::time_point now, std::size_t index,
                                        std::vector<BackgroundRenewal>& renewals) MCL_NO_ANALYSIS;
  /// Sets the time of the next renewal or retry, or marks the lease as lost. Unlocks the mutex that
  /// begin() locked.
  void end(BackgroundRenewal& attempt, Clock::time_point started);
  std::optional<Scheduler::Times> report(const BackgroundRenewal& attempt);
  /// Stops background renewal if the lease needs none or has reached its limit. Returns whether
  /// renewal is stopped.
  bool stop_renewing_if_at_limit() MCL_REQUIRES(own.mutex);
  [[nodiscard]] Scheduler::Times next_renewal_window() const MCL_REQUIRES(own.mutex);
  [[nodiscard]] std::shared_ptr<Scheduler::Task> task() {
    return {lease_.shared_from_this(), this};
  }

  KeyLease& lease_;
  Siblings& siblings_;
  std::atomic<bool> renewing_{false};
  std::atomic<bool> was_scheduled_{false};
  Clock::time_point next_renewal_ MCL_GUARDED_BY(own.mutex){};
  // The CAS id seen at the last failed write, and the current backoff. The backoff is reset to 0 by
  // a successful renewal.
  std::uint64_t conflict_cas_ MCL_GUARDED_BY(own.mutex) = 0;
  std::chrono::milliseconds conflict_backoff_ MCL_GUARDED_BY(own.mutex){0};
  std::string last_error_ MCL_GUARDED_BY(own.mutex);
  std::unique_ptr<RenewedEntry> next_;
  std::atomic<RenewedEntry*> published_next_{nullptr};
};

}  // namespace memcachedlock::detail
