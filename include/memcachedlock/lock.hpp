// Lock: one holder at a time, over all processes; and the members that Lock, RLock and ZLock share.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <array>
#include <chrono>
#include <cstddef>
#include <memory>
#include <optional>
#include <stop_token>
#include <string>
#include <string_view>
#include <utility>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/first_lease.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock {

namespace detail {
class LockCore;
class LockRef;
/// Selects the constructor that takes over only the holds that the calling thread may use.
struct OwnHolds {};
}  // namespace detail

/// The members that Lock, RLock and ZLock have in common.
///
/// They meet the standard's *TimedLockable* and *SharedTimedLockable* requirements. So
/// std::lock_guard, std::unique_lock, std::scoped_lock and std::shared_lock work with them.
///
/// Threads may share a lock object, as they share a std::mutex. Each thread then sees and releases
/// its own hold. An exclusive hold keeps other threads of the object out even if it runs without
/// the lock (OnUnavailable::proceed). For each thread an object is in one of these states:
///
/// | State       | Reached by                             | owns_lock() | lock()   | release()   |
/// |-------------|----------------------------------------|-------------|----------|-------------|
/// | free        | constructor, release                   | false       | acquires | throws      |
/// | held        | lock(), try_lock() and their variants  | true        | throws   | released    |
/// | lost        | the lease ended, or was taken away     | false       | throws   | lost        |
/// | unprotected | lock() with OnUnavailable::proceed     | false       | throws   | unavailable |
///
/// `throws` means std::system_error. An RLock or ZLock does not throw it from lock(), because its
/// owner may enter it again. If such a lock is lost, lock() throws LeaseLost for an RLock, and
/// continues without the lock for a ZLock. A lost lock stays lost until it is released.
///
/// @dotfile states.dot "The states of a lock"
///
/// In a forked child no lock is held. Within a process, a hold belongs to the thread that acquired
/// it, with these exceptions:
/// - If the thread has ended, or the object was moved, the hold belongs to the next thread that
///   uses the object. Do not move an object while other threads use it.
/// - If no other thread has asked for the lock through this object, any thread may release and
///   extend it, and gets its lease(). So a coroutine may change threads while it holds the lock.
///   Only owns_lock() is false there.
/// - If an event loop acquired the lock (asio.hpp), or if LockOptions::owner names an owner of an
///   RLock or ZLock, any thread may use the hold.
class MEMCACHEDLOCK_EXPORT BasicLock {
 public:
  /// Acquires the lock, and waits for it as long as necessary.
  ///
  /// LockOptions::max_wait limits the wait. After a restart of memcached, even a free lock may be
  /// granted only after 30 s or more: see RestartGuard.
  /// @throws Unavailable if the server does not answer, unless OnUnavailable::proceed is set.
  /// @throws ServerError if the server can't keep locks, unless OnUnavailable::proceed is set.
  /// @throws ServersDiffer if other clients use another server list.
  /// @throws SlotsDiffer if the holder uses another number of slots.
  /// @throws WouldDeadlock if the wait would never end.
  /// @throws TimedOut if LockOptions::max_wait has passed, or its subclass RestartGuardTimeout if
  /// the restart guard is the cause.
  /// @throws LeaseLost if the owner enters an RLock again whose lease was lost.
  /// @throws std::system_error if the thread already holds this Lock.
  void lock() &;
  /// Acquires the lock like lock(), but throws Cancelled once `stop` is requested.
  void lock(const std::stop_token& stop) &;
  /// Deprecated, because a temporary lock is released at the end of its statement.
  [[deprecated("a temporary releases the lock at once; give it a name")]] void lock() && { lock(); }
  /// Deprecated, because a temporary lock is released at the end of its statement.
  [[deprecated("a temporary releases the lock at once; give it a name")]] void lock(
      const std::stop_token& stop) && {
    lock(stop);
  }
  /// Acquires the lock if it is free, without waiting.
  ///
  /// Returns false if there is another holder. It also returns false for a time after a restart of
  /// memcached, and may pause at one that has just started: see RestartGuard. Throws what lock()
  /// throws, except TimedOut.
  [[nodiscard]] bool try_lock();
  /// Acquires the lock if that is possible within `limit`.
  ///
  /// Returns false otherwise, and throws what lock() throws, except TimedOut. A request that has
  /// begun may end later than `limit`. A limit of 0 or less means not to wait, and one of more than
  /// a year means no limit.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit) {
    return try_lock_for(limit, {});
  }
  /// Acquires the lock like try_lock_for(), but throws Cancelled once `stop` is requested.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit,
                                  const std::stop_token& stop) {
    return acquire(detail::wait_limit(limit), stop);
  }
  /// Acquires the lock if that is possible before `deadline`: see try_lock_for().
  ///
  /// The time that is left is computed once. Setting the clock later makes no difference.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline) {
    return try_lock_until(deadline, {});
  }
  /// Acquires the lock like try_lock_until(), but throws Cancelled once `stop` is requested.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                    const std::stop_token& stop) {
    return acquire(detail::wait_limit(deadline), stop);
  }

  /// Acquires the lock in shared mode, whatever LockOptions::mode says. Otherwise like lock().
  /// @throws InvalidOption if LockOptions::slots is more than 1.
  void lock_shared() &;
  /// Acquires the lock like lock_shared(), but throws Cancelled once `stop` is requested.
  void lock_shared(const std::stop_token& stop) &;
  /// Deprecated, because a temporary lock is released at the end of its statement.
  [[deprecated("a temporary releases the lock at once; give it a name")]] void lock_shared() && {
    lock_shared();
  }
  /// Deprecated, because a temporary lock is released at the end of its statement.
  [[deprecated("a temporary releases the lock at once; give it a name")]] void lock_shared(
      const std::stop_token& stop) && {
    lock_shared(stop);
  }
  /// Acquires the lock in shared mode if that is possible without waiting: see try_lock().
  [[nodiscard]] bool try_lock_shared();
  /// Acquires the lock in shared mode if that is possible within `limit`: see try_lock_for().
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_shared_for(const std::chrono::duration<Rep, Period>& limit) {
    return try_lock_shared_for(limit, {});
  }
  /// Acquires the lock like try_lock_shared_for(), but throws Cancelled once `stop` is requested.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_shared_for(const std::chrono::duration<Rep, Period>& limit,
                                         const std::stop_token& stop) {
    return acquire_shared(detail::wait_limit(limit), stop);
  }
  /// Acquires the lock in shared mode if that is possible before `deadline`: see try_lock_until().
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_shared_until(
      const std::chrono::time_point<Clock, Duration>& deadline) {
    return try_lock_shared_until(deadline, {});
  }
  /// Acquires the lock like try_lock_shared_until(), but throws Cancelled once `stop` is requested.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_shared_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                           const std::stop_token& stop) {
    return acquire_shared(detail::wait_limit(deadline), stop);
  }

  /// Releases the lock. Does not throw: errors are reported to the observer.
  ///
  /// It may return before the server has released the lock. Use release() if the lock must be free
  /// at once.
  void unlock() noexcept;
  /// Releases the lock, whatever its mode: the same as unlock().
  void unlock_shared() noexcept { unlock(); }
  /// Releases the lock, waits for the answer, and returns whether the lock was held until now.
  /// @throws std::system_error if the thread does not hold the lock.
  [[nodiscard]] Release release();
  /// Lets the next release free the key at once, in spite of LockOptions::at_least.
  ///
  /// Use it if the work was not done, so that another host can do it. It has no effect if the lock
  /// is not held.
  void waive_at_least() noexcept;
  /// Begins a new lease. Returns false if the lock is lost.
  ///
  /// The new lease is as long as the last one, or as LockOptions::timeout of this object if that is
  /// longer. Work that may take longer than its lease can call this between its steps;
  /// LockOptions::renew does so by itself. Without the lock (OnUnavailable::proceed) it returns
  /// false, too.
  /// @throws Unavailable if the server does not answer. The old lease goes on.
  /// @throws std::system_error if the thread does not hold the lock.
  [[nodiscard]] bool extend();

  /// Returns whether the lock is held and its lease has not ended. Makes no request.
  [[nodiscard]] bool owns_lock() const;
  /// Returns the time until the lease ends. 0 if the lock is not held.
  [[nodiscard]] std::chrono::milliseconds remaining() const;
  /// Returns the fencing token of this hold, with which a store can refuse late writes.
  ///
  /// The token of a lost lock stays the same. Without a lock the token is {0, 0}. A thread that may
  /// not release the hold of another thread gets FencingToken::refused(), and so does its lease().
  /// @throws InvalidKey with LockOptions::majority, which has a token for each server: use lease().
  [[nodiscard]] FencingToken fencing_token() const;
  /// Returns a stop token that is stopped when the lock is lost.
  ///
  /// If the lease is not renewed, the token is stopped shortly before the lease ends: by an eighth
  /// of its length, but at most 500 ms. If the lock was taken away earlier, the holder only notices
  /// at its next request, such as a renewal.
  ///
  /// Callbacks of the token run in a thread of the library and must be quick. They may use a copy
  /// of lease(), but not the lock object, because that shows each thread only its own hold.
  [[nodiscard]] std::stop_token lost() const;
  /// Returns the key as it was given. Valid until the object is moved, assigned to or destroyed.
  [[nodiscard]] const std::string& key() const noexcept;
  /// Returns the address of the home server of the key, or of its first server with a majority.
  [[nodiscard]] const std::string& server() const noexcept;
  /// Returns the lease of this hold, for the code that works under the lock.
  [[nodiscard]] Lease lease() const;

 protected:
  /// A time of the steady clock, for derived classes.
  using SteadyTime = std::chrono::steady_clock::time_point;

  /// Makes a free lock.
  /// @throws InvalidKey if `key` is empty.
  /// @throws InvalidOption if an option is out of its range.
  BasicLock(const MemcachedClient& client, std::string_view key, LockOptions options,
            LockType type);
  /// Makes a free lock whose lease begins with `first_lease`.
  BasicLock(const MemcachedClient& client, std::string_view key, const LockOptions& options,
            LockType type, detail::FirstLease first_lease);
  /// Releases what all threads hold through this object.
  ~BasicLock();
  /// Takes over the holds of `other`, which is free afterwards and can be used again.
  BasicLock(BasicLock&& other) noexcept;
  /// Takes over the holds that the calling thread has through `whole`.
  BasicLock(BasicLock& whole, detail::OwnHolds part);
  /// Releases the holds of this object, and takes over those of `other`.
  BasicLock& operator=(BasicLock&& other) noexcept;

  /// Reserves the lock for its owner for `time`. This object is free afterwards.
  void reserve(std::chrono::milliseconds time);
  /// Notifies the observer of the client, if there is one.
  void notify(EventKind kind, int attempt = 0, std::string_view detail = {}) const noexcept;

 private:
  friend class detail::LockRef;

  /// Longest wait. No value: no limit.
  using Limit = std::optional<std::chrono::nanoseconds>;
  bool acquire(Limit limit, const std::stop_token& stop);
  bool acquire_shared(Limit limit, const std::stop_token& stop);
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN detail::LockCore& core() const noexcept;

  /// Has the size that programs were built with.
  struct Layout {
    std::array<void*, 10> pointers;
    std::array<unsigned, 3> numbers;
    OwnerId owner;
  };
  /// Has the LockCore, so that a move needs no memory.
  alignas(Layout) mutable std::array<std::byte, sizeof(Layout)> storage_;
};

/// A lock with one holder at a time, over all processes and hosts that use the same server list.
///
/// Two objects of the same key exclude each other in one thread, too. Use an RLock for functions
/// that call each other under a lock.
/// @code
/// memcachedlock::Lock lock(client, "reports/daily");
/// const std::lock_guard held(lock);
/// @endcode
class MEMCACHEDLOCK_EXPORT MEMCACHEDLOCK_WARN_UNUSED Lock : public BasicLock {
 public:
  /// Makes a free lock. Makes no request.
  /// @throws InvalidKey if `key` is empty.
  /// @throws InvalidOption if an option is out of its range.
  [[nodiscard]] Lock(const MemcachedClient& client, std::string_view key, LockOptions options = {})
      : BasicLock(client, key, std::move(options), LockType::lock) {}
  /// Deleted, because a null pointer is no key.
  Lock(const MemcachedClient&, std::nullptr_t, LockOptions = {}) = delete;
  /// Deleted, because two literals in braces are no key.
  Lock(const MemcachedClient&, detail::TwoLiterals, LockOptions = {}) = delete;
};

}  // namespace memcachedlock
