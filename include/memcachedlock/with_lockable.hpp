// with_lockable: wraps a function so that it runs under a lock of any class.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <algorithm>
#include <chrono>
#include <concepts>
#include <functional>
#include <optional>
#include <stop_token>
#include <string>
#include <type_traits>
#include <utility>

#include "memcachedlock/error.hpp"
#include "memcachedlock/majority_lock.hpp"
#include "memcachedlock/with_lock.hpp"

namespace memcachedlock {

/// The requirements of the standard's *TimedLockable* that with_lockable() needs.
template <class T>
concept TimedLockable = requires(T& lock, std::chrono::milliseconds time) {
  lock.lock();
  lock.unlock();
  { lock.try_lock_for(time) } -> std::convertible_to<bool>;
};

namespace detail {

/// Leaves derived classes out, because they may have a try_lock_for() of their own.
template <class T>
constexpr bool is_own_lock = std::same_as<T, Lock> || std::same_as<T, RLock> ||
                             std::same_as<T, LockSet> || std::same_as<T, MajorityLock>;
template <class... ConflictErrors>
constexpr bool is_own_lock<ZLock<ConflictErrors...>> = true;

/// Runs one call under the lock that `make_lock` returns.
template <class MakeLock>
struct RunLockable {
  MakeLock make_lock;
  std::optional<std::chrono::milliseconds> max_wait;

  template <class Result, class F, class... Args>
  Result run(const std::string& key, const CallLimits& limits, F& callable, Args&&... args) const {
    auto&& lock = std::invoke(make_lock, key);
    std::optional<std::chrono::milliseconds> left;
    if (const auto own = limits.time_left())
      left = std::chrono::ceil<std::chrono::milliseconds>(*own);
    const bool is_shorter = left && (!max_wait || limits.skips || *left <= *max_wait);
    if (!limits.acquires_in_time(
            lock, [&] { return acquire(lock, key, is_shorter ? left : max_wait, limits); })) {
      limits.check_restart_guard(lock);
      if (is_shorter || limits.is_late()) limits.give_up(key);
      throw TimedOut("\"" + key + "\" was not free within " + std::to_string(max_wait->count()) +
                         " ms; wait longer, or find the holder",
                     key);
    }
    return detail::run_held<Result>(lock, key, callable, std::forward<Args>(args)...);
  }

  /// Returns false after `longest`. A lock that takes no stop token is tried for 50 ms at a time.
  template <class AnyLock>
  static bool acquire(AnyLock& lock, const std::string& key,
                      std::optional<std::chrono::milliseconds> longest, const CallLimits& limits) {
    using std::chrono::milliseconds;
    const std::stop_token& stop = limits.stop;

    // The try_lock_for() of our own locks would report a refusal by `max_pending` as a timeout.
    if constexpr (is_own_lock<AnyLock>) {
      if (longest && !limits.skips) return detail::lock_within(lock, wait_limit(*longest), stop);
    }

    if (!stop.stop_possible()) {
      if (longest) return lock.try_lock_for(*longest);
      lock.lock();
      return true;
    }
    const auto limit = longest.value_or(milliseconds::max());
    if constexpr (requires { lock.lock(stop), lock.try_lock_for(limit, stop); }) {
      if (longest) return lock.try_lock_for(limit, stop);
      lock.lock(stop);
      return true;
    } else {
      const auto began = std::chrono::steady_clock::now();
      for (constexpr milliseconds slice{50}; !stop.stop_requested();) {
        const auto left =
            limit - std::chrono::floor<milliseconds>(std::chrono::steady_clock::now() - began);
        if (lock.try_lock_for(std::clamp(left, milliseconds(0), slice))) return true;
        if (left <= slice) return false;
      }
      throw Cancelled("\"" + key + "\": the wait was cancelled", key);
    }
  }
};

template <class MakeLock>
concept MakesTimedLockable =
    TimedLockable < std::remove_reference_t < std::invoke_result_t < const std::decay_t<MakeLock>
&, const std::string& >>> ;

}  // namespace detail

/// Wraps a function so that each call runs under a lock of any class.
///
/// Use it to choose between a lock on memcached and one of the database by `make_lock` alone:
/// @code
/// [&](const std::string& key) { return memcachedlock::Lock(client, key); }
/// [&](const std::string& key) { return memcachedlock::PostgresLock(connection, key); }
/// @endcode
/// Otherwise like with_lock(). If the lock has no lease, the function gets an empty Lease.
/// @param make_lock Returns the lock of a key, by value or by reference. Several threads may call
///   it at the same time.
/// @param key_fn Returns the key for the arguments of a call: one key, or none.
/// @param callable The function to wrap.
/// @param max_wait Longest wait for the lock. Without it there is no limit.
/// @throws TimedOut if `max_wait` has passed, or its subclass RestartGuardTimeout if the restart
/// guard is the cause.
template <class MakeLock, class KeyFn, class F>
requires detail::MakesTimedLockable<MakeLock>
[[nodiscard]] auto with_lockable(MakeLock&& make_lock, KeyFn&& key_fn, F&& callable,
                                 std::optional<std::chrono::milliseconds> max_wait = std::nullopt) {
  return detail::locked(
      detail::RunLockable<std::decay_t<MakeLock>>{std::forward<MakeLock>(make_lock), max_wait},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}

}  // namespace memcachedlock
