// Tracks the locks that each owner holds in this process, so that RLock and ZLock can be acquired
// reentrantly without a request.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "../lease/key_lease.hpp"
#include "../platform/mutex.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// What happens to a lease when the owner releases its last hold. A reserved lease stays in the
/// table.
enum class ReleaseMode { to_release, to_reserve };

/// Maps an owner and a key to the owner's lease. Thread-safe. The table is sharded, so that threads
/// working on different keys rarely contend for a mutex.
class ReentryTable {
 public:
  static ReentryTable& instance();

  /// The result of enter(). `lease` is the owner's lease with its hold count incremented, or null
  /// if the owner has none.
  struct Entered {
    std::shared_ptr<KeyLease> lease = {};
    /// The lease is a reservation. Until the caller calls put() or end_resume(), nobody else may
    /// resume it or give it up.
    bool is_reserved = false;
    /// Another thread of the owner is resuming the reservation: try again soon.
    bool is_busy = false;
    /// The lease is lost, so its hold count was not incremented.
    bool is_lost = false;
  };
  /// Adds a hold to the owner's lease, if there is one. Throws SlotsDiffer or WouldDeadlock if the
  /// owner holds the lock in a mode that does not cover the mode of `spec`.
  Entered enter(const LockSpec& spec, const OwnerId& owner);
  /// Ends a failed attempt to resume a reservation. The reservation stays in the table if it is
  /// still active.
  void end_resume(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Whether the owner holds the lock, or has a reservation.
  bool has(const LockSpec& spec, const OwnerId& owner);
  /// Returns all leases on which the owner has a hold, including lost ones. Scans the whole table.
  std::vector<std::shared_ptr<KeyLease>> leases_of(const OwnerId& owner);
  /// Whether the lease has no holds and is no longer in the table, so the owner can never reenter
  /// it.
  bool is_abandoned(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Registers a new or resumed lease with one hold and returns it. If another thread of the owner
  /// has acquired the lock meanwhile, adds the hold to that thread's lease and returns that one
  /// instead.
  std::shared_ptr<KeyLease> put(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Removes one hold. Returns true if it was the last one, in which case the caller must release
  /// or reserve the lease.
  bool leave(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease, ReleaseMode intent);
  void forget(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Sends a request to release the key if it is reserved for the owner.
  void drop_reservation(const LockSpec& spec, const OwnerId& owner);

 private:
  struct Name;
  struct NameView {
    const LockSpec& lock;
    std::uint64_t number;    // The owner's OwnerId::number().
    std::string_view owner;  // The owner's name, which is empty for an unnamed owner.

    NameView(const LockSpec& spec, const OwnerId& owner_id)
        : lock(spec), number(owner_id.number()), owner(owner_id.name()) {}
    NameView(const Name& name) : lock(*name.lock), number(name.number), owner(name.owner) {}
    [[nodiscard]] std::size_t hash() const {
      return lock.lock_hash() ^ std::hash<std::string_view>{}(owner) ^
             std::hash<std::uint64_t>{}(number);
    }
  };
  struct Name {
    SharedSpec lock;
    std::uint64_t number;
    std::string owner;
  };
  struct Hash {
    using is_transparent = void;
    std::size_t operator()(const NameView& name) const { return name.hash(); }
  };
  struct Equal {
    using is_transparent = void;
    bool operator()(const NameView& one, const NameView& other) const {
      return one.number == other.number && one.owner == other.owner &&
             one.lock.is_same_lock(other.lock) &&
             one.lock.is_majority() == other.lock.is_majority();
    }
  };
  using Leases = std::unordered_map<Name, std::shared_ptr<KeyLease>, Hash, Equal>;
  struct Shard {
    Mutex mutex{Mutex::reentry};
    Leases leases MCL_GUARDED_BY(mutex);
  };
  Shard& shard(const NameView& name) { return shards_[name.hash() % shards_.size()]; }

  std::array<Shard, 32> shards_;
};

/// Returns the error for an owner that tries to reenter a lock whose lease it has lost.
[[nodiscard]] LeaseLost lost_in_outer_hold(const RoutedLock& lock);

/// Resumes an owner's reservation. Returns null if it has ended, or if its mode does not cover
/// `wanted`. If another thread of the owner has acquired the lock meanwhile, returns that lease
/// instead.
std::shared_ptr<KeyLease> resume_reservation(const LockSpec& wanted, const OwnerId& owner,
                                             const std::shared_ptr<KeyLease>& reserved);
/// Turns a lease into a reservation after its owner has released the last hold with
/// ReleaseMode::to_reserve. Releases the key if the reservation fails.
void reserve_for(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
                 std::chrono::milliseconds time);

}  // namespace memcachedlock::detail
