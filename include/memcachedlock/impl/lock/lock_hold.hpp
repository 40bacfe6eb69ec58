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
  /// Removes this hold from the ReentryTable. Puts the leases that no other hold uses into
  /// `leaving`, for the caller to release or reserve. Returns the worst outcome of the remaining
  /// keys.
  [[nodiscard]] Release leave(ReleaseMode intent) noexcept;
  /// Gives up this hold's places among the pending calls of its keys, which also ends its turns.
  void leave_pending_calls() noexcept;

  [[nodiscard]] bool is_inherited() const noexcept { return generation != process_generation(); }
  /// Returns whether the acquiring thread has another hold, on any lock object. The thread itself
  /// and this hold account for two references to the counter.
  [[nodiscard]] bool is_nested() const noexcept { return thread_hold_counter.use_count() > 2; }
  /// Returns whether all keys are held.
  [[nodiscard]] bool is_held() const;
  /// Returns whether the lease of any key has been lost.
  [[nodiscard]] bool is_lost() const;
  /// Returns the state behind the public Lease, or null for a single-key lock that proceeds without
  /// its key.
  [[nodiscard]] std::shared_ptr<LeaseView> view(const LockKeys& lock_keys);

  SmallArray<KeyHold> keys;  ///< in the order of LockKeys::specs
  SmallArray<std::shared_ptr<KeyLease>> leaving;
  /// The call's place among the pending calls of each key, from the start of the acquire until the
  /// release.
  SmallArray<std::optional<PendingCall>> pending_calls;
  /// A reference to the acquiring thread's hold counter, kept as long as `pending_calls`. See
  /// is_nested().
  std::shared_ptr<const void> thread_hold_counter;
  OwnerId owner;
  /// The thread that may use this hold (platform/thread_identity.hpp). If the pointer is empty or
  /// has expired, any thread may.
  std::weak_ptr<const void> thread;
  unsigned generation = 0;    ///< process_generation() at the time of the acquire
  bool is_on_loop = false;    ///< acquired for an event loop, which must not wait for a release
  bool is_exclusive = false;  ///< excludes other threads that use the same lock object
  std::shared_ptr<LeaseView> set_lease;  ///< created on demand by view()
  std::vector<std::string> lost_keys;    ///< for LockSet::lost_keys(), which returns a reference
};

/// Returns a lease of these keys that holds none of them, and has `token` for each.
[[nodiscard]] std::shared_ptr<LeaseView> empty_lease(const LockKeys& keys, FencingToken token);

}  // namespace memcachedlock::detail
