// The keys of a lock object, and what one successful acquire of them holds.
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

/// The immutable keys of a lock object. All have the same options, except in the set that
/// DeferredWaits builds from the keys of an outer transaction.
struct LockKeys {
  SmallArray<SharedSpec> specs;  ///< in the order in which all clients lock them
  bool is_set = false;           ///< true for a LockSet, even if it has only one key

  [[nodiscard]] const LockSpec& first() const noexcept { return *specs[0]; }
};

/// The result of one successful acquire of a lock object. An RLock that was acquired twice has two
/// holds, which share their leases. Used by one thread at a time, or under the mutex of its
/// HoldTable.
struct LockHold {
  /// Clears the keys and allocates space for `count` of them, including the space that leave()
  /// needs, because a release must not allocate.
  void prepare(std::size_t count);
  /// Ends this hold and removes it from the ReentryTable. Leases that no other hold of the owner
  /// uses are put into `leases_to_release`, for the caller to release or reserve. Returns the worst
  /// release outcome among the other keys.
  [[nodiscard]] Release leave(ReleaseMode intent) noexcept;
  /// Stops counting this call toward LockOptions::max_pending of its keys. If the call has a key's
  /// turn (the in-process substitute for the lock during an outage), the next call gets it.
  void leave_pending_calls() noexcept;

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
  [[nodiscard]] std::shared_ptr<LeaseView> view(const LockKeys& lock_keys);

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
  unsigned generation = 0;               ///< process_generation() at the time of the acquire
  bool is_acquired_async = false;        ///< for an event loop, so the release must not block
  bool is_exclusive = false;             ///< excludes other threads that use the same lock object
  std::shared_ptr<LeaseView> set_lease;  ///< created on demand by view()
  std::vector<std::string> lost_keys;    ///< for LockSet::lost_keys(), which returns a reference
};

/// Returns a placeholder lease that reports the keys as not held, and `token` as the fencing token
/// of each.
[[nodiscard]] std::shared_ptr<LeaseView> make_unheld_lease(const LockKeys& keys,
                                                           FencingToken token);

}  // namespace memcachedlock::detail
