// with_lockable: wraps a function so that each call runs under a lock of any type.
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

/// The subset of the standard *TimedLockable* requirements that with_lockable() needs.
template <class T>
concept TimedLockable = requires(T& lock, std::chrono::milliseconds time) {
  lock.lock();
  lock.unlock();
  { lock.try_lock_for(time) } -> std::convertible_to<bool>;
};

namespace detail {

/// Excludes derived classes, because they may define their own try_lock_for().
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
    const bool is_shorter = left && (!max_wait || limits.skip_if_held || *left <= *max_wait);
    if (!limits.acquires_in_time(
            lock, [&] { return acquire(lock, key, is_shorter ? left : max_wait, limits); })) {
      limits.check_restart_guard(lock);
      std::string suffix;
      if constexpr (std::is_convertible_v<decltype(lock)&, LockRef>)
        suffix = detail::lock_scope_suffix(lock);
      if (is_shorter || limits.is_late()) limits.give_up(key, suffix);
      throw TimedOut("timed out waiting for \"" + key + "\" after " +
                         std::to_string(max_wait->count()) +
                         " ms; increase the wait timeout, or find the holder" + suffix,
                     key);
    }
    return detail::run_and_release<Result>(lock, key, callable, std::forward<Args>(args)...);
  }

  /// Returns false if `longest` elapses. A lock without stop token support is tried in 50 ms
  /// slices.
  template <class AnyLock>
  static bool acquire(AnyLock& lock, const std::string& key,
                      std::optional<std::chrono::milliseconds> longest, const CallLimits& limits) {
    using std::chrono::milliseconds;
    const std::stop_token& stop = limits.stop;

    // On the library's locks, try_lock_for() would make a `max_pending` rejection look like a
    // timeout, and would wait for the restart pause beyond the deadline.
    if constexpr (is_own_lock<AnyLock>) {
      if (longest) return detail::lock_within(lock, wait_limit(*longest), limits);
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
concept MakesTimedLockable = TimedLockable<std::remove_reference_t<
    std::invoke_result_t<const std::decay_t<MakeLock>&, const std::string&>>>;

}  // namespace detail

/// Wraps a function so that each call runs under a lock of any TimedLockable type.
///
/// Use it to switch between a memcached lock and a database lock by changing only `make_lock`:
/// @code
/// [&](const std::string& key) { return memcachedlock::Lock(client, key); }
/// [&](const std::string& key) { return memcachedlock::PostgresLock(connection, key); }
/// @endcode
/// In other respects it behaves like with_lock(). If the lock type has no lease, a function that
/// takes a Lease receives an empty one.
/// @param make_lock Returns the lock for a key, by value or by reference. It may be called
///   concurrently from several threads.
/// @param key_fn Maps the call's arguments to one key or no key. Multiple keys are not supported.
/// @param callable The function to wrap.
/// @param max_wait Wait timeout (default: no limit).
/// @throws TimedOut if `max_wait` elapses, or its subclass RestartGuardTimeout if the restart guard
///   is the cause.
template <class MakeLock, class KeyFn, class F>
  requires detail::MakesTimedLockable<MakeLock>
[[nodiscard]] auto with_lockable(MakeLock&& make_lock, KeyFn&& key_fn, F&& callable,
                                 std::optional<std::chrono::milliseconds> max_wait = std::nullopt) {
  return detail::locked(
      detail::RunLockable<std::decay_t<MakeLock>>{std::forward<MakeLock>(make_lock), max_wait},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}

}  // namespace memcachedlock
