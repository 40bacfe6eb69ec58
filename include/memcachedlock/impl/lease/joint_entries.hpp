// The entries of one lease at its key's home servers, which can change with the server list.
#pragma once

#include <atomic>
#include <chrono>
#include <optional>
#include <string>

#include "../platform/mutex.hpp"
#include "key_lease.hpp"
#include "renewed_entry.hpp"

namespace memcachedlock::detail {

/// Keeps one entry at each home server of a key. An entry is "needed" (HeldEntry::is_needed) until
/// it is dropped. The lock is held as long as at least one entry is needed and no needed entry has
/// expired.
///
/// Thread safe.
class JointEntries final : private RenewedEntry::Siblings {
 public:
  JointEntries(KeyLease& lease, Granted&& granted)
      : lease_(lease), first_(lease, *this, std::move(granted)) {}

  /// Returns the entry with which the lock was acquired. It may have been dropped since.
  [[nodiscard]] RenewedEntry& first() noexcept { return first_; }
  [[nodiscard]] const RenewedEntry& first() const noexcept { return first_; }
  /// Calls `f` with each entry that is needed.
  template <class F>
  void for_each(const F& f) {
    for (RenewedEntry* renewed_entry = &first_; renewed_entry != nullptr;
         renewed_entry = renewed_entry->next()) {
      if (renewed_entry->own.is_needed.load()) f(*renewed_entry);
    }
  }
  [[nodiscard]] Clock::time_point valid_until() const noexcept;
  /// Returns the duration last granted to the oldest needed entry, or to first() if none is needed.
  [[nodiscard]] std::chrono::milliseconds last_lease_length() const noexcept;
  /// Returns whether only the first entry is needed.
  [[nodiscard]] bool is_single() const noexcept;

  RenewedEntry& add(Granted&& granted);
  /// Renews the lease of every needed entry without shortening it, or turns the entries into
  /// reservations, depending on `kind`. Returns false if the lock is lost. Throws Unavailable,
  /// ServerError.
  [[nodiscard]] bool renew(std::chrono::milliseconds length, RenewalKind kind);

  /// Removes the entries from their records. `was_held` says whether the lease was still valid when
  /// the release began. Throws Unavailable, ServerError.
  Release release(bool was_held);
  void remove_all_async() noexcept;
  void remove_others_async() noexcept;  ///< Removes every entry except first().
  void stop_renewal() noexcept;

 private:
  class RepairTask;
  bool reconcile_placement(Renewal& renewal,
                           const std::optional<VersionedMetadata>& versioned) override;
  std::string repair_placement_async(const Renewal& renewal) override;
  [[nodiscard]] const RenewedEntry* first_needed() const noexcept override;

  bool renew_at(RenewedEntry& renewed_entry, std::chrono::milliseconds length, RenewalKind kind);
  void repair_placement(RenewedEntry& renewed_entry, Server* missing_home,
                        std::chrono::milliseconds length);
  void acquire_at(Server& other, RenewedEntry& existing);
  [[nodiscard]] bool is_live() const;
  [[nodiscard]] bool is_still_valid() const;
  [[nodiscard]] bool is_held_at(const Server& server);
  void keep_only(RenewedEntry& renewed_entry);

  KeyLease& lease_;
  RenewedEntry first_;
  Mutex mutex_{Mutex::joint_entries};  // Serializes adding and dropping entries.
  std::string repair_error_ MCL_GUARDED_BY(mutex_);
  std::atomic<bool> is_repairing_{false};
};

}  // namespace memcachedlock::detail
