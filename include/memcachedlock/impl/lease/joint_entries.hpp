// The entries of a lease at the home servers of its key, which may change with the server list.
#pragma once

#include <atomic>
#include <chrono>
#include <optional>
#include <string>

#include "../platform/mutex.hpp"
#include "key_lease.hpp"
#include "renewed_entry.hpp"

namespace memcachedlock::detail {

/// One entry at each home server of a key. At least one is needed, and the lock is held while the
/// leases of all needed ones run.
///
/// Thread safe.
class JointEntries final : private RenewedEntry::Siblings {
 public:
  JointEntries(KeyLease& lease, Granted&& granted)
      : lease_(lease), first_(lease, *this, std::move(granted)) {}

  /// Returns the entry by which the lock was acquired. It may not be needed any more.
  [[nodiscard]] RenewedEntry& first() noexcept { return first_; }
  [[nodiscard]] const RenewedEntry& first() const noexcept { return first_; }
  /// Calls `f` with each entry that is needed.
  template <class F>
  void for_each(const F& f) {
    for (RenewedEntry* one = &first_; one != nullptr; one = one->next()) {
      if (one->own.is_needed.load()) f(*one);
    }
  }
  [[nodiscard]] Clock::time_point valid_until() const noexcept;
  /// Returns the last lease of an entry that is still renewed, if there is one.
  [[nodiscard]] std::chrono::milliseconds last_lease_length() const noexcept;
  /// Returns whether only the first entry is needed.
  [[nodiscard]] bool is_single() const noexcept;

  RenewedEntry& add(Granted&& granted);
  /// Begins new leases, no shorter than before, or reservations. Returns false if the lock is lost.
  /// Throws Unavailable, ServerError.
  [[nodiscard]] bool renew(std::chrono::milliseconds length, RenewalKind kind);

  /// Removes the entries from all records. `was_held`: the lease ran until now. Throws Unavailable,
  /// ServerError.
  Release release(bool was_held);
  void remove_all_async() noexcept;
  void remove_others_async() noexcept;  ///< all but the first
  void stop_renewal() noexcept;

 private:
  class RepairTask;
  bool reconcile_placement(Renewal& renewal,
                           const std::optional<VersionedMetadata>& versioned) override;
  std::string repair_placement_async(const Renewal& renewal) override;
  [[nodiscard]] const RenewedEntry* first_needed() const noexcept override;

  bool renew_at(RenewedEntry& one, std::chrono::milliseconds length, RenewalKind kind);
  void repair_placement(RenewedEntry& one, Server* missing_home, std::chrono::milliseconds length);
  void acquire_at(Server& other, RenewedEntry& beside);
  [[nodiscard]] bool is_live() const;
  [[nodiscard]] bool has_lasted() const;
  [[nodiscard]] bool is_held_at(const Server& server);
  void keep_only(RenewedEntry& one);

  KeyLease& lease_;
  RenewedEntry first_;
  Mutex mutex_{Mutex::joint_entries};  // locked when entries are added or dropped
  std::string repair_error_ MCL_GUARDED_BY(mutex_);
  std::atomic<bool> is_repairing_{false};
};

}  // namespace memcachedlock::detail
