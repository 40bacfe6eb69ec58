// What one owner holds through a lock object, by one acquire or several.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <memory>

#include "memcachedlock/options.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

class SingleLease;
struct LockSpec;
class LockAt;

/// One hold; free if `depth` is 0. Used by one thread at a time. LockState keeps the holds of
/// several.
struct MEMCACHEDLOCK_EXPORT Hold {
  unsigned depth = 0;        ///< how often the object was locked; more than 1 for RLock, ZLock only
  unsigned unprotected = 0;  ///< how many of these run without the lock: the last ones
  unsigned generation = 0;   ///< the process that locked it
  bool on_loop = false;      ///< acquired for an event loop, which must not wait for a release
  bool is_exclusive = false;  ///< keeps other threads of the object out
  OwnerId owner;              ///< the owner that locked it, or will
  OwnerId loop_owner;         ///< the lock object, as the owner of what event loops acquire
  std::shared_ptr<SingleLease> holding;
  /// The holding that was lost further out, if this object runs without the lock because of that.
  std::shared_ptr<SingleLease> lost;
  /// The thread that may use it (platform/thread_identity.hpp). Expired: any thread may.
  std::weak_ptr<const void> thread;

  /// Whether the parent has locked it, before the fork that made this process.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN bool is_inherited() const noexcept;
  /// Whether the hold had the lock, and has lost it.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN bool is_lost() const;
  /// To be called before an acquire. True if the owner already runs without the lock, so that no
  /// request is needed. Throws std::system_error if a Lock is held already.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN bool enter_unprotected(const LockSpec& spec);
  /// The owner of an acquire. An event loop's acquire belongs to the lock object itself unless
  /// LockOptions::owner is set, because a coroutine has no thread.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN OwnerId owner_for(const LockSpec& spec, bool for_loop);
  /// Adds a level: with the lock, or without it.
  MEMCACHEDLOCK_HIDDEN void take(std::shared_ptr<SingleLease> entered, OwnerId by, bool for_loop);
  MEMCACHEDLOCK_HIDDEN void take_unprotected(const OwnerId& by,
                                             std::shared_ptr<SingleLease> outer = nullptr);
  /// The holding of the innermost level, or the one that was lost. Null if it never had a lease.
  [[nodiscard]] const std::shared_ptr<SingleLease>& current() const noexcept {
    return unprotected > 0 ? lost : holding;
  }
  /// Throws std::system_error if nothing is held.
  MEMCACHEDLOCK_HIDDEN void require(const LockSpec& spec) const;
  [[noreturn]] MEMCACHEDLOCK_HIDDEN static void raise_not_held(const LockSpec& spec);
  /// Removes a level. If that was the owner's last one, in all lock objects, returns the holding:
  /// the caller releases it, or reserves it if `keep` is true. Otherwise sets `outcome`. Throws as
  /// require().
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN std::shared_ptr<SingleLease> leave(const LockSpec& spec,
                                                                        bool keep,
                                                                        Release& outcome);
  /// Makes it free.
  MEMCACHEDLOCK_HIDDEN void clear() noexcept;
  /// Makes it free in a forked child, for the acquire that took it and goes on there.
  MEMCACHEDLOCK_HIDDEN void leave_to_parent() noexcept;
};

}  // namespace memcachedlock::detail
