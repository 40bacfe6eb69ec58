// LockSet: several keys under one lock object.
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

/// Holds several keys at once, all or none: for a write that touches several objects.
///
/// Sets can't deadlock with each other, whatever the order of their keys. Code that locks some of
/// the keys one by one must do so in the order of Key::item(). Otherwise it can deadlock with a
/// set.
///
/// A set meets the standard's *TimedLockable* and *SharedTimedLockable* requirements, so
/// std::lock_guard, std::unique_lock and std::shared_lock work with it. Threads may share a set,
/// and its states are those of a BasicLock. The observer receives the events of each key. Free keys
/// of one server are acquired together, in one round trip for up to 32 keys. With
/// LockOptions::majority, the keys are acquired one after the other.
class MEMCACHEDLOCK_EXPORT MEMCACHEDLOCK_WARN_UNUSED LockSet {
 public:
  /// Largest number of keys in a set.
  static constexpr std::size_t max_keys = 1'000;

  /// Makes a free set of locks. Makes no request. A key that is given twice counts once.
  /// @throws InvalidKey if a key is empty, or if there are no keys or more than `max_keys`
  /// different ones.
  /// @throws InvalidOption if an option is out of its range.
  template <std::ranges::input_range Keys>
  requires std::convertible_to<std::ranges::range_reference_t<Keys>, std::string_view> &&
      (!std::convertible_to<Keys, std::string_view>)
          [[nodiscard]] LockSet(const MemcachedClient& client, Keys&& keys,
                                LockOptions options = {})
      : LockSet(client, strings(std::forward<Keys>(keys)), std::move(options), LockType::lock) {}
  /// Makes a free set of locks from a list such as `{"account/ann", "account/bob"}`.
  [[nodiscard]] LockSet(const MemcachedClient& client, std::initializer_list<std::string_view> keys,
                        LockOptions options = {})
      : LockSet(client, strings(keys), std::move(options), LockType::lock) {}
  /// Makes a free set of locks of the given type. Owners of RLocks and ZLocks may enter them again.
  LockSet(const MemcachedClient& client, std::vector<std::string> keys, LockOptions options,
          LockType type);
  /// Deleted, because two literals in braces are no key.
  LockSet(const MemcachedClient&, std::initializer_list<detail::TwoLiterals>, LockOptions = {},
          LockType = {}) = delete;
  /// Releases what all threads hold through this object.
  ~LockSet();
  /// Takes over the holds of `other`, which can then only be assigned to or destroyed.
  LockSet(LockSet&& other) noexcept;
  /// Releases the holds of this object, and takes over those of `other`.
  LockSet& operator=(LockSet&& other) noexcept;

  /// Acquires all keys, and waits for them as long as necessary: see BasicLock::lock().
  ///
  /// If it throws, none of the keys is held.
  void lock() &;
  /// Acquires all keys like lock(), but throws Cancelled once `stop` is requested.
  void lock(const std::stop_token& stop) &;
  /// Deprecated, because a temporary set is released at the end of its statement.
  [[deprecated("a temporary releases its locks at once: give it a name")]] void lock() && {
    lock({});
  }
  /// Deprecated, because a temporary set is released at the end of its statement.
  [[deprecated("a temporary releases its locks at once: give it a name")]] void lock(
      const std::stop_token& stop) && {
    lock(stop);
  }
  /// Acquires all keys if they are free, without waiting. Otherwise acquires none and returns
  /// false.
  [[nodiscard]] bool try_lock();
  /// Acquires all keys if that is possible within `limit`. Otherwise acquires none and returns
  /// false.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit) {
    return try_lock_for(limit, {});
  }
  /// Acquires all keys like try_lock_for(), but throws Cancelled once `stop` is requested.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit,
                                  const std::stop_token& stop) {
    return acquire(detail::wait_limit(limit), stop);
  }
  /// Acquires all keys if that is possible before `deadline`. Otherwise acquires none and returns
  /// false.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline) {
    return try_lock_until(deadline, {});
  }
  /// Acquires all keys like try_lock_until(), but throws Cancelled once `stop` is requested.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                    const std::stop_token& stop) {
    return acquire(detail::wait_limit(deadline), stop);
  }

  /// Acquires all keys in shared mode, whatever LockOptions::mode says. Otherwise like lock().
  /// @throws InvalidOption if LockOptions::slots is more than 1.
  void lock_shared(const std::stop_token& stop = {}) &;
  /// Acquires all keys in shared mode if that is possible without waiting: see try_lock().
  [[nodiscard]] bool try_lock_shared() { return acquire_shared(std::chrono::nanoseconds(0), {}); }
  /// Acquires all keys in shared mode if that is possible within `limit`: see try_lock_for().
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_shared_for(const std::chrono::duration<Rep, Period>& limit,
                                         const std::stop_token& stop = {}) {
    return acquire_shared(detail::wait_limit(limit), stop);
  }
  /// Acquires all keys in shared mode if that is possible before `deadline`: see try_lock_until().
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_shared_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                           const std::stop_token& stop = {}) {
    return acquire_shared(detail::wait_limit(deadline), stop);
  }
  /// Releases all keys, whatever their mode: the same as unlock().
  void unlock_shared() noexcept { unlock(); }

  /// Releases all keys. Does not throw: errors are reported to the observer. It may return before
  /// the servers have released the keys: see BasicLock::unlock().
  void unlock() noexcept;
  /// Releases all keys, waits for the answers, and returns the worst result.
  ///
  /// The result is Release::lost if a key was lost, else Release::unavailable if a server did not
  /// answer.
  /// @throws std::system_error if the thread does not hold the set.
  [[nodiscard]] Release release();
  /// Lets the next release free all keys at once: see BasicLock::waive_at_least().
  void waive_at_least() noexcept;
  /// Begins new leases for all keys: see BasicLock::extend(). Returns false if one key is lost.
  [[nodiscard]] bool extend();

  /// Returns whether all keys are held and no lease has ended. Makes no request.
  [[nodiscard]] bool owns_lock() const;
  /// Returns the time until the first lease ends. 0 if not all keys are held.
  [[nodiscard]] std::chrono::milliseconds remaining() const;
  /// Returns the fencing token of one of the keys. See BasicLock::fencing_token().
  /// @throws InvalidKey if `key` is none of the keys, or is held with LockOptions::majority.
  [[nodiscard]] FencingToken fencing_token(std::string_view key) const;
  /// Returns a stop token that is stopped when one of the keys is lost: see BasicLock::lost().
  [[nodiscard]] std::stop_token lost() const;
  /// Returns one lease for all keys, for the code that works under the locks.
  [[nodiscard]] Lease lease() const;
  /// Returns the keys that were lost, after a release that returned Release::lost.
  ///
  /// Valid until the thread acquires the set again.
  [[nodiscard]] const std::vector<std::string>& lost_keys() const;
  /// Returns the keys as they were given, each once.
  [[nodiscard]] const std::vector<std::string>& keys() const;

 protected:
  /// Makes a free set of locks whose leases begin with `first_lease`.
  LockSet(const MemcachedClient& client, std::vector<std::string> keys, const LockOptions& options,
          LockType type, detail::FirstLease first_lease);
  /// Reserves all keys for their owner for `time`. This object is free afterwards.
  void reserve(std::chrono::milliseconds time);
  /// Notifies the observer of the client. The event names the first key.
  void notify(EventKind kind, int attempt = 0, std::string_view detail = {}) const noexcept;

 private:
  friend class detail::LockRef;
  struct MEMCACHEDLOCK_HIDDEN State;

  template <class Keys>
  static std::vector<std::string> strings(Keys&& keys) {
    std::vector<std::string> all;
    for (auto&& key : keys) {
      if constexpr (std::is_pointer_v<std::remove_cvref_t<decltype(key)>>) {
        all.emplace_back(key != nullptr ? key : "");  // empty: InvalidKey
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
