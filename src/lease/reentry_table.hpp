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

#include "lease/single_lease.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/options.hpp"
#include "platform/mutex.hpp"

namespace memcachedlock::detail {

/// Thread safe. The table has several shards, so that threads rarely wait for the mutex of another
/// key.
class ReentryTable {
 public:
  static ReentryTable& instance();

  /// What enter() has found: the owner's holding, counted once more; null if there is none.
  struct Entered {
    std::shared_ptr<SingleLease> holding;
    /// The holding is a reservation. Until the caller calls put() or end_resume(), nobody else may
    /// resume it or give it up.
    bool is_reserved = false;
    /// Another thread of the owner is resuming the reservation: try again soon.
    bool is_busy = false;
    /// The lease is lost, so the holding was not counted once more.
    bool is_lost = false;
  };
  /// Throws SlotsDiffer or WouldDeadlock if the owner holds the lock in a mode that does not cover
  /// this one.
  Entered enter(const LockSpec& spec, const OwnerId& owner);
  /// Ends a failed attempt to resume a reservation, which stays unless it is over.
  void end_resume(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding);
  /// Whether the owner holds the lock, or has a reservation.
  bool has(const LockSpec& spec, const OwnerId& owner);
  /// Whether the owner has left this holding, and would not re-enter it.
  bool is_abandoned(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding);
  /// Enters a new or resumed holding. If another thread of the owner has acquired the lock
  /// meanwhile, enters and returns that holding instead.
  std::shared_ptr<SingleLease> put(const OwnerId& owner,
                                   const std::shared_ptr<SingleLease>& holding);
  /// Leaves one level. True if it was the last one; with `keep`, the holding then stays in the
  /// table as a reservation.
  bool leave(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding, bool keep);
  void forget(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding);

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
    friend bool operator==(const NameView& one, const NameView& other) {
      return one.number == other.number && one.owner == other.owner &&
             one.lock.is_same_lock(other.lock);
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
    bool operator()(const NameView& one, const NameView& other) const { return one == other; }
  };
  using Inside = std::unordered_map<Name, std::shared_ptr<SingleLease>, Hash, Equal>;
  struct Shard {
    Mutex mutex;
    Inside inside MCL_GUARDED_BY(mutex);
  };
  Shard& shard(const NameView& name) { return shards_[name.hash() % shards_.size()]; }

  std::array<Shard, 32> shards_;
};

/// Throws WouldDeadlock or SlotsDiffer, for an owner that wants a mode which its own does not
/// cover.
[[noreturn]] void raise_not_covered(const LockAt& held_at, const LockSpec& wanted);
/// Returns the error for an owner that wants to enter a lock which it has lost.
[[nodiscard]] LeaseLost lost_further_out(const LockAt& lock);

/// Resumes an owner's reservation. Returns null if it has ended, or if its mode does not cover
/// `wanted`. If another thread of the owner has acquired the lock meanwhile, returns that holding
/// instead.
std::shared_ptr<SingleLease> take_up(const LockSpec& wanted, const OwnerId& owner,
                                     const std::shared_ptr<SingleLease>& reserved);
/// Starts to renew the lease if the options ask for it. Any level of an owner may do so, not only
/// the outermost.
void renew_as_asked(SingleLease& holding, const LockOptions& options);

/// Reserves a holding for its owner, which has left it with `keep`. False if it is lost.
bool reserve_for(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding,
                 std::chrono::milliseconds time);
/// Reserves several holdings. If a server is silent, only the first one waits for it.
void reserve_for(const std::vector<std::pair<OwnerId, std::shared_ptr<SingleLease>>>& all,
                 std::chrono::milliseconds time);

}  // namespace memcachedlock::detail
