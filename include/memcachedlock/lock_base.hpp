// LockBase, the common interface of all lock classes.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <array>
#include <chrono>
#include <cstddef>
#include <memory>
#include <optional>
#include <stop_token>
#include <string_view>

#include "memcachedlock/detail/temporary_lock.hpp"
#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock {

namespace detail {
class LockCore;
class LockRef;
struct LockKeys;
/// Selects the constructor that takes over only the acquisitions that the calling thread may use.
struct OwnHolds {};
}  // namespace detail

/// The common interface of Lock, RLock, ZLock, LockSet and MajorityLock.
///
/// The class meets the standard *TimedLockable* and *SharedTimedLockable* requirements, so it works
/// with RAII guards: std::lock_guard, std::unique_lock, std::shared_lock and a std::scoped_lock of
/// one lock.
///
/// Threads may share a lock object like a std::mutex, and each thread sees and releases only its
/// own acquisition. Even when an exclusive lock fails open (OnUnavailable::proceed), threads that
/// share the object still exclude each other. For each thread, the object is in one of these
/// states:
///
/// | State       | Reached by                             | owns_lock() | lock()   | release()   |
/// |-------------|----------------------------------------|-------------|----------|-------------|
/// | free        | construction or release                | false       | acquires | throws      |
/// | held        | lock(), try_lock() and their variants  | true        | throws   | released    |
/// | lost        | the lease expiring or being taken away | false       | throws   | lost        |
/// | unprotected | lock() failing open                    | false       | throws   | unavailable |
///
/// In the table, "throws" means std::system_error. RLock and ZLock are reentrant, so their owner
/// may call lock() again. If the lock has been lost, that call throws LeaseLost for an RLock, and
/// continues without the lock for a ZLock. A lost lock remains lost until it is released.
///
/// @dotfile states.dot "The states of a lock"
///
/// A forked child holds none of its parent's locks. Within a process, a lock belongs to the thread
/// that acquired it, with these exceptions:
/// - If that thread has exited or the object has been moved, the lock passes to the next thread
///   that uses the object. Do not move an object while other threads are using it.
/// - A coroutine may switch threads while it holds the lock. Any thread may therefore release the
///   lock, extend it or get its lease(), unless a second thread has also requested the lock through
///   this object. However, owns_lock() returns true only on the acquiring thread.
/// - If the lock was acquired asynchronously (asio.hpp), or is an RLock or ZLock with an explicit
///   LockOptions::owner, any thread may use it.
///
/// Destroying a lock object releases every acquisition that any thread holds through it. Moving an
/// object transfers its acquisitions and leaves it unlocked and reusable. A move assignment first
/// releases the acquisitions of its target.
///
/// Moving a held RLock or ZLock does not change its owner. The original thread can still reenter
/// the key, which then has two holders, and a nested call on the new thread waits for itself. To
/// hand such a lock to another thread, give each job its own LockOptions::owner from a new call of
/// OwnerId::unique(), because all threads that share one owner hold the lock together.
///
/// Finish all work under locks before `main()` returns or you call `exit()`. Renewal continues
/// while static objects are destroyed, so set LockOptions::max_hold if an exit can hang.
///
/// Constructing a lock does not acquire it, so `-Wall` reports a lock or a wrapper that is never
/// used. The warning is a false alarm if your own function returns an acquired lock. Do not remove
/// that variable, or the work runs unlocked. Mark it `[[maybe_unused]]`, or define
/// `MEMCACHEDLOCK_NO_UNUSED_WARNINGS`.
/// @warning Do not pass several locks to `std::scoped_lock` or `std::lock`, which starve under
/// contention and ignore LockOptions::max_wait. Both wait for one lock, call try_lock() on the
/// others, and start over if a try_lock() fails. Because try_lock() cannot overtake the waiters in
/// a FIFO queue, it keeps failing on a contended lock. Use a LockSet instead, or nest guards in a
/// fixed order. Two Lock objects with equal keys make both functions spin forever, whereas a
/// LockSet accepts duplicate keys.
class MEMCACHEDLOCK_EXPORT LockBase {
 public:
  /// Acquires the lock, blocking until it is available.
  ///
  /// The wait is unlimited unless you set LockOptions::max_wait. After a memcached restart, the
  /// restart guard can block even an uncontended lock, and the restart pause ignores `max_wait`.
  /// See RestartGuard.
  /// @throws Unavailable if the server does not respond, unless OnUnavailable::proceed is set.
  /// @throws ServerError if the server cannot store locks, unless OnUnavailable::proceed is set.
  /// @throws ServersDiffer if other clients use a different server list.
  /// @throws SlotsDiffer if the holder uses a different number of slots.
  /// @throws WouldDeadlock if the wait could never succeed, which can take a lease to detect.
  /// @throws TimedOut if LockOptions::max_wait elapses. The subclass RestartGuardTimeout is thrown
  ///   if the restart guard is the cause.
  /// @throws Overloaded if the key has reached LockOptions::max_pending.
  /// @throws LeaseLost if the owner reenters an RLock whose lease has been lost.
  /// @throws std::system_error if the thread already holds this Lock.
  /// @throws Cancelled if a stop is requested. A wait can time out or be canceled only between
  ///   memcached commands. It can also be canceled during the restart pause.
  void lock(const std::stop_token& stop = {}) &;
  /// Does not compile, because a temporary would release the lock at the end of the statement.
  template <bool is_named = false>
  void lock(const std::stop_token& /*stop*/ = {}) && {
    detail::reject_temporary_lock<is_named>();
  }
  /// Tries to acquire the lock without waiting for another holder, and returns whether it
  /// succeeded.
  ///
  /// Returns false if the lock is held, the key has reached LockOptions::max_pending, or the
  /// restart guard blocks the acquisition. After a memcached restart, the call can block for the
  /// restart pause (see RestartGuard). It throws the same exceptions as lock(), except TimedOut and
  /// its subclasses.
  [[nodiscard]] bool try_lock() { return acquire(std::chrono::nanoseconds(0), {}); }
  /// Tries to acquire the lock within `limit`, and returns whether it succeeded.
  ///
  /// A `limit` of 0 or less means not to wait, and a `limit` of more than a year means to wait
  /// indefinitely. The call can exceed `limit` while a memcached command is in flight, or during
  /// the restart pause. It throws the same exceptions as try_lock().
  ///
  /// If the key has reached LockOptions::max_pending, the call returns false immediately, so a
  /// retry loop needs its own backoff.
  /// @throws Cancelled if a stop is requested.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit,
                                  const std::stop_token& stop = {}) {
    return acquire(detail::wait_limit(limit), stop);
  }
  /// Like try_lock_for(), but waits until `deadline`.
  ///
  /// The remaining time is computed once, so later clock adjustments have no effect.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                    const std::stop_token& stop = {}) {
    return acquire(detail::wait_limit(deadline), stop);
  }

  /// Like lock(), but acquires a shared (read) lock, regardless of LockOptions::mode.
  /// @throws InvalidOption if LockOptions::slots is greater than 1.
  void lock_shared(const std::stop_token& stop = {}) &;
  /// Does not compile, because a temporary would release the lock at the end of the statement.
  template <bool is_named = false>
  void lock_shared(const std::stop_token& /*stop*/ = {}) && {
    detail::reject_temporary_lock<is_named>();
  }
  /// Like try_lock(), but acquires a shared (read) lock.
  [[nodiscard]] bool try_lock_shared() { return acquire_shared(std::chrono::nanoseconds(0), {}); }
  /// Like try_lock_for(), but acquires a shared (read) lock.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_shared_for(const std::chrono::duration<Rep, Period>& limit,
                                         const std::stop_token& stop = {}) {
    return acquire_shared(detail::wait_limit(limit), stop);
  }
  /// Like try_lock_until(), but acquires a shared (read) lock.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_shared_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                           const std::stop_token& stop = {}) {
    return acquire_shared(detail::wait_limit(deadline), stop);
  }

  /// Releases the lock, and reports any error to the observer instead of throwing.
  ///
  /// The call may return before the server has processed the release. Use release() if the lock
  /// must be free on return, or if you need to know whether it was lost.
  ///
  /// The call can also block for a network timeout, because it sometimes needs the response: for
  /// example, with the binary protocol, if the key has waiters, or if all connections are busy.
  ///
  /// It is safe to call `exit()` immediately after unlock() or release(), but if the release has
  /// timed out, the key can then stay locked until its lease expires. Before `_exit()` or `exec()`,
  /// call release(), because the key can also stay locked if unlock() uses a connection that turns
  /// out to be broken.
  void unlock() noexcept;
  /// Equivalent to unlock(), which releases the lock in either mode.
  void unlock_shared() noexcept { unlock(); }
  /// Releases the lock, waits for the server's response, and reports whether the lock was still
  /// held.
  /// @throws std::system_error if the thread does not hold the lock.
  [[nodiscard]] Release release();
  /// Cancels the minimum lock time (LockOptions::at_least), so that the next release frees the key
  /// immediately.
  ///
  /// Call it if the work was not completed, so that another host can retry it. It has no effect if
  /// the lock is not held.
  void waive_at_least() noexcept;
  /// Renews the lease, and returns whether the lock is still held.
  ///
  /// The new lease lasts as long as the previous one or this object's LockOptions::timeout,
  /// whichever is longer. A lock needs this call only if LockOptions::renew is off, or to restart
  /// its LockOptions::max_hold. It returns false if the lock has been lost, or if
  /// the acquisition continued without the lock (OnUnavailable::proceed).
  ///
  /// If one of the two servers of a majority lock has failed, the call waits for up to one network
  /// timeout to acquire the lock on the third server.
  /// @throws Unavailable if the server does not respond. The previous lease remains in effect.
  /// @throws std::system_error if the thread does not hold the lock.
  [[nodiscard]] bool extend();

  /// Returns whether the lock is held and its lease has not expired, without contacting memcached.
  [[nodiscard]] bool owns_lock() const;
  /// Returns the time until the lease expires, or 0 if the lock is not held.
  [[nodiscard]] std::chrono::milliseconds remaining() const;
  /// Returns a stop token that signals lock loss.
  ///
  /// The stop request is the loss itself rather than advance notice, so owns_lock() is false from
  /// then on. A lease that is not renewed counts as lost shortly before it expires. The margin is
  /// one eighth of the lease duration, and at most 500 ms. If the lock is taken away earlier, the
  /// holder notices only at its next memcached command, such as a renewal.
  ///
  /// Stop callbacks run on one of the library's threads and must return quickly. Because the lock
  /// object shows each thread only its own acquisition, a callback cannot use it. Use a copy of
  /// lease() instead. A callback can run until it is destroyed, even while exit() is destroying
  /// static objects.
  [[nodiscard]] std::stop_token lost() const;
  /// Returns the Lease of the current acquisition, to pass to the code that runs under the lock.
  [[nodiscard]] Lease lease() const;

 protected:
  /// Constructs an unlocked lock.
  explicit LockBase(std::shared_ptr<const detail::LockKeys> keys) noexcept;
  /// Releases every acquisition that any thread holds through this object.
  ~LockBase();
  /// Takes over the acquisitions of `other`, which is left unlocked and can be reused.
  LockBase(LockBase&& other) noexcept;
  /// Takes over the acquisitions that the calling thread holds through `whole`.
  LockBase(LockBase& whole, detail::OwnHolds part);
  /// Releases this object's acquisitions and takes over those of `other`.
  LockBase& operator=(LockBase&& other) noexcept;

  /// Reserves the lock for its owner for the duration `time`, and leaves this object unlocked.
  void reserve(std::chrono::milliseconds time);
  /// Sends an event to the client's observer, if there is one.
  void notify(EventKind kind, int attempt = 0, std::string_view detail = {}) const noexcept;
  /// @cond
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN detail::LockCore& core() const noexcept;
  /// @endcond

 private:
  friend class detail::LockRef;

  /// A wait timeout, where std::nullopt means no limit.
  using Limit = std::optional<std::chrono::nanoseconds>;
  bool acquire(Limit limit, const std::stop_token& stop);
  bool acquire_shared(Limit limit, const std::stop_token& stop);

  /// Has the size and alignment of a LockCore, which the public headers do not define.
  struct Layout {
    std::array<void*, 14> pointers;
    std::array<unsigned, 3> numbers;
  };
  /// Stores the LockCore inline, so that a move does not allocate.
  alignas(Layout) mutable std::array<std::byte, sizeof(Layout)> storage_;
};

}  // namespace memcachedlock
