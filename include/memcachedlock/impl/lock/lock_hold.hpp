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

/// The keys of a lock object. Immutable. They have the same options, except in the wait of an outer
/// transaction.
struct LockKeys {
  SmallArray<SharedSpec> specs;  ///< in the order in which all clients lock them
  bool is_set = false;           ///< of a LockSet, which may have one key only

  [[nodiscard]] const LockSpec& first() const noexcept { return *specs[0]; }
};

/// What one acquire holds through a lock object. An RLock that was entered twice has two levels,
/// which share their leases. Used by one thread at a time, or under the mutex of its HoldTable.
struct LockHold {
  /// Makes room for the keys, and for their release, which must not need memory.
  void prepare(std::size_t count);
  /// Takes the level out of the ReentryTable. Puts the leases whose last level this was into
  /// `leaving`, for the caller to release or reserve. Returns the worst outcome of all other keys.
  [[nodiscard]] Release leave(ReleaseMode intent) noexcept;
  /// Makes room for other calls of its keys, and ends its turns.
  void leave_pending_calls() noexcept;

  [[nodiscard]] bool is_inherited() const noexcept { return generation != process_generation(); }
  /// Returns whether the acquiring thread has another level, of any lock object. Two users of its
  /// mark are the thread itself and this level.
  [[nodiscard]] bool is_nested() const noexcept { return thread_hold_counter.use_count() > 2; }
  /// Returns whether all keys are held.
  [[nodiscard]] bool is_held() const;
  /// Returns whether the level had a key, and has lost it.
  [[nodiscard]] bool is_lost() const;
  /// Returns what the public Lease shows; null for a Lock that runs without its key.
  [[nodiscard]] std::shared_ptr<LeaseView> view(const LockKeys& of);

  SmallArray<KeyHold> keys;  ///< as LockKeys::specs
  SmallArray<std::shared_ptr<KeyLease>> leaving;
  SmallArray<std::optional<PendingCall>> pending_calls;  ///< from the start of its acquire on
  std::shared_ptr<const void> thread_hold_counter;  ///< of the acquiring thread, for the same time
  OwnerId owner;
  /// The thread that may use the level (platform/thread_identity.hpp). If it has expired, any may.
  std::weak_ptr<const void> thread;
  unsigned generation = 0;    ///< the process that has acquired it
  bool is_on_loop = false;    ///< acquired for an event loop, which must not wait for a release
  bool is_exclusive = false;  ///< keeps other threads of the object out
  std::shared_ptr<LeaseView> set_lease;  ///< made by view()
  std::vector<std::string> lost_keys;    ///< for LockSet::lost_keys(), which returns a reference
};

/// Returns a lease of these keys that holds none of them, and has `token` for each.
[[nodiscard]] std::shared_ptr<LeaseView> empty_lease(const LockKeys& keys, FencingToken token);

}  // namespace memcachedlock::detail
