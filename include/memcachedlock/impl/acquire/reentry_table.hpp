// The locks that each owner holds in this process, so that RLock and ZLock re-enter without a
// request.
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

/// What becomes of a lease after the owner's last level. A reservation stays in the table.
enum class ReleaseMode { to_release, to_reserve };

/// Which owner holds which key. Thread safe. The table has several shards, so that threads rarely
/// wait for the mutex of another key.
class ReentryTable {
 public:
  static ReentryTable& instance();

  /// The result of enter(): the owner's lease with one more level, or null if it has none.
  struct Entered {
    std::shared_ptr<KeyLease> lease = {};
    /// The lease is a reservation. Until the caller calls put() or end_resume(), nobody else may
    /// resume it or give it up.
    bool is_reserved = false;
    /// Another thread of the owner is resuming the reservation: try again soon.
    bool is_busy = false;
    /// The lease is lost, so no level was added.
    bool is_lost = false;
  };
  /// Throws SlotsDiffer or WouldDeadlock if the owner holds the lock in a mode that does not cover
  /// this one.
  Entered enter(const LockSpec& spec, const OwnerId& owner);
  /// Ends a failed attempt to resume a reservation, which stays unless it is over.
  void end_resume(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Whether the owner holds the lock, or has a reservation.
  bool has(const LockSpec& spec, const OwnerId& owner);
  /// Returns the leases in which the owner has a level, lost ones too. Searches the whole table.
  std::vector<std::shared_ptr<KeyLease>> leases_of(const OwnerId& owner);
  /// Whether the owner has left this lease, and would not re-enter it.
  bool is_abandoned(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Enters a new or resumed lease. If another thread of the owner has acquired the lock
  /// meanwhile, enters and returns that lease instead.
  std::shared_ptr<KeyLease> put(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Leaves one level. Returns true if it was the last one, so that the caller must release or
  /// reserve the lease.
  bool leave(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease, ReleaseMode intent);
  void forget(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease);
  /// Frees the key by a request, if it is reserved for the owner.
  void drop_reservation(const LockSpec& spec, const OwnerId& owner);

 private:
  struct Name;
  struct NameView {
    const LockSpec& lock;
    std::uint64_t number;    // the owner's
    std::string_view owner;  // its name, if it has one

    NameView(const LockSpec& spec, const OwnerId& who)
        : lock(spec), number(who.number()), owner(who.name()) {}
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

/// Returns the error for an owner that wants to enter a lock which it has lost.
[[nodiscard]] LeaseLost lost_in_outer_hold(const RoutedLock& lock);

/// Resumes an owner's reservation. Returns null if it has ended, or if its mode does not cover
/// `wanted`. If another thread of the owner has acquired the lock meanwhile, returns that lease
/// instead.
std::shared_ptr<KeyLease> resume_reservation(const LockSpec& wanted, const OwnerId& owner,
                                             const std::shared_ptr<KeyLease>& reserved);
/// Reserves a lease for its owner, which has left it with ReleaseMode::to_reserve. Frees the key if
/// that fails.
void reserve_for(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
                 std::chrono::milliseconds time);

}  // namespace memcachedlock::detail
