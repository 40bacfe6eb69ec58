// LockSet: a multi-key lock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <concepts>
#include <cstddef>
#include <initializer_list>
#include <memory>
#include <optional>
#include <ranges>
#include <stop_token>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/first_lease.hpp"
#include "memcachedlock/detail/temporary_lock.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock {

namespace detail {
class LockCore;
class LockRef;
}  // namespace detail

/// A multi-key lock that acquires all of its keys or none, for work that modifies several objects.
///
/// Sets cannot deadlock with each other, regardless of the order in which you list their keys. Code
/// that locks some of the same keys one by one must do so in the order of Key::item(), or it can
/// deadlock with a set. Do not split a sorted list into several sets that you hold together,
/// because keys that are stored under a digest, such as those with spaces, sort by that digest.
///
/// The class meets the standard *TimedLockable* and *SharedTimedLockable* requirements, so it works
/// with std::lock_guard, std::unique_lock and std::shared_lock. Threads may share a set, which has
/// the same states as a BasicLock. The observer receives events for each key.
///
/// Up to 256 short, uncontended keys on the same server, or about 50 of the longest, are acquired
/// in one round trip. A batch has at most 32 keys in best-effort mode and with the binary protocol.
/// With LockOptions::majority, an acquire that is asynchronous or cannot wait takes two round trips
/// per key. See `guide/multi-key-locks.md`.
///
/// A renewed majority set acquires its third replicas in background threads, about 170 for 1,000
/// keys at a round trip of 10 ms. set_thread_limit() limits their number.
class MEMCACHEDLOCK_EXPORT MEMCACHEDLOCK_WARN_UNUSED LockSet {
 public:
  /// The maximum number of keys in a set.
  static constexpr std::size_t max_keys = 1'000;

  /// Constructs an unlocked set without contacting memcached. Duplicate keys are ignored.
  /// @throws InvalidKey if a key is empty, or if there are no keys or more than `max_keys` distinct
  ///   keys.
  /// @throws InvalidOption if an option is out of range.
  template <std::ranges::input_range Keys>
  requires std::convertible_to<std::ranges::range_reference_t<Keys>, std::string_view> &&
      (!std::convertible_to<Keys, std::string_view>)
          [[nodiscard]] LockSet(const MemcachedClient& client, Keys&& keys,
                                LockOptions options = {})
      : LockSet(client, strings(std::forward<Keys>(keys)), std::move(options), LockType::lock) {}
  /// Constructs an unlocked set from a list such as `{"account/ann", "account/bob"}`.
  [[nodiscard]] LockSet(const MemcachedClient& client, std::initializer_list<std::string_view> keys,
                        LockOptions options = {})
      : LockSet(client, strings(keys), std::move(options), LockType::lock) {}
  /// Constructs an unlocked set of the given lock type. Sets of RLocks or ZLocks are reentrant.
  LockSet(const MemcachedClient& client, std::vector<std::string> keys, LockOptions options,
          LockType type);
  /// Deleted, because C++ would treat a nested `{"a", "b"}` as the start and end of one string.
  LockSet(const MemcachedClient&, std::initializer_list<detail::TwoLiterals>, LockOptions = {},
          LockType = {}) = delete;
  /// Releases every acquisition that any thread holds through this object.
  ~LockSet();
  /// Takes over the acquisitions of `other`, which can then only be assigned to or destroyed.
  LockSet(LockSet&& other) noexcept;
  /// Releases this object's acquisitions and takes over those of `other`.
  LockSet& operator=(LockSet&& other) noexcept;

  /// Acquires all keys, blocking until they are available.
  ///
  /// The wait timeout and the exceptions are those of BasicLock::lock(). If the call throws, none
  /// of the keys is held.
  void lock() &;
  /// Like lock(), but throws Cancelled when a stop is requested.
  void lock(const std::stop_token& stop) &;
  /// Does not compile, because a temporary would release its locks at the end of the statement.
  template <bool is_named = false>
  void lock(const std::stop_token& /*stop*/ = {}) && {
    detail::reject_temporary_lock<is_named>();
  }
  /// Tries to acquire all keys without waiting for other holders. On failure, it acquires none and
  /// returns false. See BasicLock::try_lock().
  [[nodiscard]] bool try_lock();
  /// Tries to acquire all keys within `limit`. On failure, it acquires none and returns false. See
  /// BasicLock::try_lock_for().
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit) {
    return try_lock_for(limit, {});
  }
  /// Like try_lock_for(), but throws Cancelled when a stop is requested.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit,
                                  const std::stop_token& stop) {
    return acquire(detail::wait_limit(limit), stop);
  }
  /// Like try_lock_for(), but waits until `deadline`.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline) {
    return try_lock_until(deadline, {});
  }
  /// Like try_lock_until(), but throws Cancelled when a stop is requested.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                    const std::stop_token& stop) {
    return acquire(detail::wait_limit(deadline), stop);
  }

  /// Like lock(), but acquires shared (read) locks, regardless of LockOptions::mode.
  /// @throws InvalidOption if LockOptions::slots is greater than 1.
  void lock_shared(const std::stop_token& stop = {}) &;
  /// Does not compile, because a temporary would release its locks at the end of the statement.
  template <bool is_named = false>
  void lock_shared(const std::stop_token& /*stop*/ = {}) && {
    detail::reject_temporary_lock<is_named>();
  }
  /// Like try_lock(), but acquires shared (read) locks.
  [[nodiscard]] bool try_lock_shared() { return acquire_shared(std::chrono::nanoseconds(0), {}); }
  /// Like try_lock_for(), but acquires shared (read) locks.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_shared_for(const std::chrono::duration<Rep, Period>& limit,
                                         const std::stop_token& stop = {}) {
    return acquire_shared(detail::wait_limit(limit), stop);
  }
  /// Like try_lock_until(), but acquires shared (read) locks.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_shared_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                           const std::stop_token& stop = {}) {
    return acquire_shared(detail::wait_limit(deadline), stop);
  }
  /// Equivalent to unlock(), which releases the keys in either mode.
  void unlock_shared() noexcept { unlock(); }

  /// Releases all keys, and reports any error to the observer instead of throwing.
  ///
  /// Like BasicLock::unlock(), it may return before the servers have processed the releases. It
  /// may wait if keys are contended, or if more than 32 are on one server.
  void unlock() noexcept;
  /// Releases all keys, waits for the servers' responses, and returns the worst result.
  ///
  /// The result is Release::lost if any key was lost. Otherwise, it is Release::unavailable if any
  /// server did not respond.
  /// @throws std::system_error if the thread does not hold the set.
  [[nodiscard]] Release release();
  /// Cancels the minimum lock time of all keys. See BasicLock::waive_at_least().
  void waive_at_least() noexcept;
  /// Renews the leases of all keys, and returns false if any key is lost. See BasicLock::extend().
  ///
  /// If a server has failed, a large majority set can throw Unavailable before all keys are
  /// acquired on the third server. With network timeouts of 300 ms and a round trip of 20 ms, this
  /// begins at about 150 keys. Call the function again, or rely on LockOptions::renew.
  [[nodiscard]] bool extend();

  /// Returns whether all keys are held and no lease has expired, without contacting memcached.
  [[nodiscard]] bool owns_lock() const;
  /// Returns the time until the earliest lease expires, or 0 unless all keys are held.
  [[nodiscard]] std::chrono::milliseconds remaining() const;
  /// Returns the fencing token for one of the keys. See BasicLock::fencing_token().
  /// @throws InvalidKey if `key` is not in the set, or is held with LockOptions::majority.
  [[nodiscard]] FencingToken fencing_token(std::string_view key) const;
  /// Returns a stop token that signals the loss of any key. See BasicLock::lost().
  [[nodiscard]] std::stop_token lost() const;
  /// Returns a single Lease for all keys, to pass to the code that runs under the lock.
  [[nodiscard]] Lease lease() const;
  /// Returns the keys that were lost, after release() has returned Release::lost.
  ///
  /// The reference is valid until the thread acquires the set again.
  [[nodiscard]] const std::vector<std::string>& lost_keys() const;
  /// Returns the unmodified keys, without duplicates.
  [[nodiscard]] const std::vector<std::string>& keys() const;

 protected:
  /// Constructs an unlocked set whose first leases are given by `first_lease`.
  LockSet(const MemcachedClient& client, std::vector<std::string> keys, const LockOptions& options,
          LockType type, detail::FirstLease first_lease);
  /// Reserves all keys for their owner for the duration `time`, and leaves this object unlocked.
  void reserve(std::chrono::milliseconds time);
  /// Sends an event that names the first key to the client's observer.
  void notify(EventKind kind, int attempt = 0, std::string_view detail = {}) const noexcept;

 private:
  friend class detail::LockRef;
  struct MEMCACHEDLOCK_HIDDEN State;

  template <class Keys>
  static std::vector<std::string> strings(Keys&& keys) {
    std::vector<std::string> all;
    for (auto&& key : keys) {
      if constexpr (std::is_pointer_v<std::remove_cvref_t<decltype(key)>>) {
        all.emplace_back(key != nullptr ? key : "");  // an empty key throws InvalidKey
      } else {
        all.emplace_back(std::string_view(key));
      }
    }
    return all;
  }

  using Limit = std::optional<std::chrono::nanoseconds>;
  bool acquire(Limit limit, const std::stop_token& stop);
  bool acquire_shared(Limit limit, const std::stop_token& stop);
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN detail::LockCore& core() const noexcept;

  std::unique_ptr<State> state_;
};

}  // namespace memcachedlock
