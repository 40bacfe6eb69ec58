// Tracks the locks that each owner holds in this process, so that RLock and ZLock can be acquired
// reentrantly without a request.
//
// Each nested acquisition of a lease is a hold. A reservation is a lease without holds that keeps
// the key locked in memcached for its owner, who can resume it by acquiring the key again.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "../lease/key_lease.hpp"
#include "../platform/mutex.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Whether the owner's outermost unlock releases the key or keeps it reserved for that owner. A
/// reserved lease stays in the ReentryTable.
enum class ReleaseMode { to_release, to_reserve };

/// Maps an owner and a key to the owner's lease. Thread-safe. The table is sharded, so that threads
/// working on different keys rarely contend for a mutex.
class ReentryTable {
 public:
  static ReentryTable& instance();

  /// The result of enter(). `lease` is the owner's lease with its hold count incremented, or null
  /// if the owner has none.
  struct EnterResult {
    std::shared_ptr<KeyLease> lease = {};
    /// `lease` is a reservation, which the caller must turn back into a held lease with
    /// resume_reservation(). No other thread may resume or release the reservation until that
    /// function has called put() or abort_resume().
    bool is_reserved = false;
    /// Another thread of the owner is turning the reservation back into a held lease, so the caller
    /// should retry shortly.
    bool is_busy = false;
    /// The lease is lost, so its hold count was not incremented.
    bool is_lost = false;
  };
  /// Increments the hold count of the owner's lease, if there is one. Throws SlotsDiffer or
  /// WouldDeadlock if the mode in which the owner holds the lock does not allow reentry in the mode
  /// of `spec` (for example, exclusive inside shared).
  EnterResult enter(const LockSpec& spec, const OwnerId& owner);
  /// Undoes enter() after a failed attempt to turn a reservation back into a held lease. The
  /// reservation stays in the table if it is still active.
  void abort_resume(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Whether the owner holds the lock, or has a reservation.
  bool has(const LockSpec& spec, const OwnerId& owner);
  /// Returns all leases that the owner has acquired and not yet released, including lost ones.
  /// Scans the whole table.
  std::vector<std::shared_ptr<KeyLease>> leases_of(const OwnerId& owner);
  /// Whether the lease has no holds and is no longer in the table, so the owner can never reenter
  /// it.
  bool is_unused_and_unregistered(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Registers a new or resumed lease with one hold and returns it. If another thread of the owner
  /// has acquired the lock meanwhile, adds the hold to that thread's lease and returns that one
  /// instead.
  std::shared_ptr<KeyLease> put(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Removes one hold. Returns true if it was the last one, in which case the caller must release
  /// or reserve the lease.
  bool leave(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
             ReleaseMode release_mode);
  void forget(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Sends a request to release the key if it is reserved for the owner.
  void drop_reservation(const LockSpec& spec, const OwnerId& owner);

 private:
  struct OwnerAndLock;
  struct OwnerAndLockView {
    const LockSpec& lock;
    std::uint64_t owner_number;  // The owner's owner_number().
    std::string_view owner;      // The owner's name, which is empty for an unnamed owner.

    OwnerAndLockView(const LockSpec& spec, const OwnerId& owner_id)
        : lock(spec), owner_number(detail::owner_number(owner_id)), owner(owner_id.name()) {}
    OwnerAndLockView(const OwnerAndLock& table_key)
        : lock(*table_key.lock), owner_number(table_key.owner_number), owner(table_key.owner) {}
    [[nodiscard]] std::size_t hash() const {
      return lock.lock_hash() ^ std::hash<std::string_view>{}(owner) ^
             std::hash<std::uint64_t>{}(owner_number);
    }
  };
  struct OwnerAndLock {
    SharedSpec lock;
    std::uint64_t owner_number;
    std::string owner;
  };
  struct Hash {
    using is_transparent = void;
    std::size_t operator()(const OwnerAndLockView& table_key) const { return table_key.hash(); }
  };
  struct Equal {
    using is_transparent = void;
    bool operator()(const OwnerAndLockView& one, const OwnerAndLockView& other) const {
      return one.owner_number == other.owner_number && one.owner == other.owner &&
             one.lock.is_same_lock(other.lock) &&
             one.lock.is_majority() == other.lock.is_majority();
    }
  };
  using Leases = std::unordered_map<OwnerAndLock, std::shared_ptr<KeyLease>, Hash, Equal>;
  struct Shard {
    Mutex mutex{Mutex::reentry};
    Leases leases MCL_GUARDED_BY(mutex);
  };
  Shard& shard(const OwnerAndLockView& table_key) {
    return shards_[table_key.hash() % shards_.size()];
  }

  std::array<Shard, 32> shards_;
};

/// Returns the error for an owner that tries to reenter a lock whose lease it has lost.
[[nodiscard]] LeaseLost enclosing_lease_lost_error(const RoutedLock& lock);

/// Turns a lease that was kept reserved for the owner back into a held lease. Returns null if the
/// reservation has ended, or if its lock mode does not allow reentry as `wanted_spec`. If another
/// thread of the owner has acquired the lock meanwhile, returns that thread's lease instead.
std::shared_ptr<KeyLease> resume_reservation(const LockSpec& wanted_spec, const OwnerId& owner,
                                             const std::shared_ptr<KeyLease>& reserved_lease);
/// Keeps the key reserved for the owner for `time`, after the owner has released its last hold with
/// ReleaseMode::to_reserve. Releases the key if the reservation fails.
void reserve_for_owner(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
                       std::chrono::milliseconds time);

}  // namespace memcachedlock::detail
