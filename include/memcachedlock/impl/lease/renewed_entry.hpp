// Renews a holder's entry at one server: in the background, or for a caller.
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
  misplaced  ///< the old lease runs on, because the key must be held at another server too
};

/// A renewal under way, and its outcome.
struct Renewal {
  RenewedEntry* entry;
  LeaseRenewal requests;
  std::optional<RenewalOutcome> outcome = {};  ///< nothing if other clients wrote first each time
  Server* missing_home = nullptr;              ///< misplaced: where the key must be held, too
  std::string error = {};                      ///< misplaced: why the lease can't be renewed
  bool lists_differ = false;                   ///< `error` is that of a ServersDiffer
  Clock::time_point partial_end = {};          ///< no outcome: until when the lease is valid anyway

  /// Returns the error text for a renewal without an outcome.
  [[nodiscard]] std::string conflict_message() const;
};

/// Renews entries at one server in one round trip. Another round, up to `rounds`, follows for those
/// whose records other clients have changed meanwhile. Throws Unavailable, ServerError; renewals
/// without an outcome may then have succeeded or not.
///
/// A renewal must not bring back an entry that was released. So the caller has locked the mutex of
/// each entry, and has checked the state of its lease under that mutex or the lease's.
void renew_together(std::vector<Renewal*> open, std::chrono::milliseconds limit, int rounds);

/// One entry of a lease. A background thread of its server renews it from start() to stop().
class RenewedEntry final : public Scheduler::Task {
 public:
  /// All entries of the lease. There are two while the server list changes.
  class Siblings {
   public:
    /// Returns true if the key is held at every server that `versioned`, the item of the renewal's
    /// server, requires. Drops entries at servers that are no longer required.
    virtual bool reconcile_placement(Renewal& renewal,
                                     const std::optional<VersionedMetadata>& versioned) = 0;
    /// Does in the background what a misplaced renewal needs to succeed the next time. Returns the
    /// error of the last such attempt, if any.
    virtual std::string repair_placement_async(const Renewal& renewal) = 0;
    /// Returns the oldest entry that is still needed; null if there is none.
    [[nodiscard]] virtual const RenewedEntry* first_needed() const noexcept = 0;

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

  /// Returns the next entry of the lease, needed or not.
  [[nodiscard]] RenewedEntry* next() const noexcept { return next_seen_.load(); }
  void append(std::unique_ptr<RenewedEntry> next) noexcept;
  [[nodiscard]] const RenewalPolicy& renewal_policy() const noexcept {
    return lease_.renewal_policy();
  }
  [[nodiscard]] Siblings& siblings() const noexcept { return siblings_; }

  /// Renewals at one server share a round trip.
  [[nodiscard]] const void* group() const noexcept override { return &own.lock.server(); }
  [[nodiscard]] double batch_share() const noexcept override;
  [[nodiscard]] bool can_wait() const noexcept override;
  void run_batch(Scheduler::Batch batch, std::chrono::milliseconds limit,
                 std::span<std::optional<Scheduler::Times>> again) override;

 private:
  struct InBackground;
  /// If a renewal is due, appends it and leaves the mutex locked. Otherwise returns when to be
  /// called again. The analysis can't follow that, but run_batch() calls end() for each renewal.
  std::optional<Scheduler::Times> begin(Clock::time_point now, std::size_t index,
                                        std::vector<InBackground>& renewals) MCL_NO_ANALYSIS;
  /// Acts on the outcome, and unlocks the mutex.
  void end(InBackground& renewal, Clock::time_point started);
  std::optional<Scheduler::Times> report(const InBackground& renewal);
  /// Stops the renewal if the lease is not renewed, or has reached its limit. Returns whether so.
  bool stop_at_limit() MCL_REQUIRES(own.mutex);
  [[nodiscard]] Scheduler::Times next_times() const MCL_REQUIRES(own.mutex);
  [[nodiscard]] std::shared_ptr<Scheduler::Task> task() {
    return {lease_.shared_from_this(), this};
  }

  KeyLease& lease_;
  Siblings& siblings_;
  std::atomic<bool> renewing_{false};
  std::atomic<bool> was_scheduled_{false};
  Clock::time_point next_renewal_ MCL_GUARDED_BY(own.mutex){};
  // When others wrote before a renewal: the CAS id, and the pause after that (0: they did not).
  std::uint64_t conflict_cas_ MCL_GUARDED_BY(own.mutex) = 0;
  std::chrono::milliseconds conflict_pause_ MCL_GUARDED_BY(own.mutex){0};
  std::string last_error_ MCL_GUARDED_BY(own.mutex);
  std::unique_ptr<RenewedEntry> next_;
  std::atomic<RenewedEntry*> next_seen_{nullptr};
};

}  // namespace memcachedlock::detail
