// LockKeys, the keys of a lock object, and LockHold, the result of acquiring them once.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "../acquire/key_acquire.hpp"
#include "../acquire/reentry_table.hpp"
#include "../base/small_array.hpp"
#include "../spec/lock_spec.hpp"
#include "../waiting/pending_call.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// The immutable keys of a lock object, each with its options. The options are the same for all
/// keys, except when DeferredWaits combines the keys of several lock objects into one LockKeys.
struct LockKeys {
  SmallArray<SharedSpec> specs;               ///< in the order in which all clients lock them
  bool is_set = false;                        ///< true for a LockSet, even if it has only one key
  std::vector<std::string> listed_keys = {};  ///< LockSet::keys()

  [[nodiscard]] const LockSpec& first() const noexcept { return *specs[0]; }
};

/// The result of one successful acquire of a lock object. An RLock that was acquired twice has two
/// holds, which share their leases. Used by one thread at a time, or under the mutex of its
/// HoldTable.
struct LockHold {
  /// Resets the hold for an acquire of `count` keys. Also preallocates `leases_to_release`, because
  /// a release must not allocate memory.
  void prepare(std::size_t count);
  /// Ends this hold and removes it from the ReentryTable, which counts the reentrant holds of each
  /// owner. Leases that no other hold of the owner uses are put into `leases_to_release`, for the
  /// caller to release or reserve. Returns the worst result among the remaining keys: `lost` if a
  /// lease was lost, or `unavailable` if the acquire continued without a key.
  [[nodiscard]] Release leave(ReleaseMode release_mode) noexcept;
  /// Stops counting this call toward LockOptions::max_pending of its keys. If the call has a key's
  /// turn (the in-process substitute for the lock during an outage), the next call gets it.
  void unregister_pending_calls() noexcept;

  /// Returns whether this process is a forked child, and the hold belongs to its parent.
  [[nodiscard]] bool is_inherited() const noexcept { return generation != process_generation(); }
  /// Returns whether the acquiring thread has another hold, on any lock object. The thread and each
  /// of its holds own one reference to `thread_hold_counter`, so more than two references mean
  /// another hold.
  [[nodiscard]] bool thread_has_other_hold() const noexcept {
    return thread_hold_counter.use_count() > 2;
  }
  /// Returns whether all keys are held.
  [[nodiscard]] bool is_held() const;
  /// Returns whether the lease of any key has been lost.
  [[nodiscard]] bool is_lost() const;
  /// Returns the object that implements the public Lease. Returns null for a single-key lock whose
  /// fail-open acquire continued without the lock.
  [[nodiscard]] std::shared_ptr<LeaseView> lease_view(const LockKeys& lock_keys);

  SmallArray<KeyHold> keys;  ///< in the order of LockKeys::specs
  SmallArray<std::shared_ptr<KeyLease>> leases_to_release;
  /// For each key, the registration that counts this call toward LockOptions::max_pending. It lasts
  /// from the start of the acquire until the release.
  SmallArray<std::optional<PendingCall>> pending_calls;
  /// A pointer that all holds of the acquiring thread share, so that thread_has_other_hold() can
  /// count them with use_count(). It is reset together with `pending_calls`.
  std::shared_ptr<const void> thread_hold_counter;
  OwnerId owner;
  /// The thread that may use this hold (platform/thread_identity.hpp). If the pointer is empty or
  /// has expired, any thread may.
  std::weak_ptr<const void> thread;
  unsigned generation = 0;  ///< process_generation() at the time of the acquire
  /// Whether an event loop acquired the hold, in which case the release must not block.
  bool is_acquired_async = false;
  /// Whether the hold is exclusive, as opposed to a shared lock or one slot of a semaphore.
  bool is_exclusive = false;
  /// Whether a reentry has been warned that this hold, the outermost one, has no lock.
  bool has_warned_of_reentry = false;
  /// The combined lease of all keys, which lease_view() creates on first use.
  std::shared_ptr<LeaseView> multi_key_lease;
  /// The storage for the result of LockSet::lost_keys(), which returns a reference.
  std::vector<std::string> lost_keys;
};

}  // namespace memcachedlock::detail
