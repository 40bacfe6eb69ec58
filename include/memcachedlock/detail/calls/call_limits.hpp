// The per-call limits on waiting for a lock, which apply in addition to the lock's options.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <optional>
#include <stop_token>
#include <string>
#include <type_traits>
#include <utility>

#include "memcachedlock/detail/calls/lock_ref.hpp"
#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Thrown internally to unwind a try_call() whose lock is held by another owner.
struct CallSkipped {};

struct CallLimits;

/// Like try_lock_for(), but the restart pause ends the wait at the call's deadline. If
/// LockOptions::max_pending rejects the call, a try_call() treats the lock as held, and any other
/// call throws Overloaded.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool lock_within(LockRef lock,
                                                    std::optional<std::chrono::nanoseconds> limit,
                                                    const CallLimits& call);

/// Like lock(), but returns false if the call uses up its time_left().
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool lock_for_call(LockRef lock, const CallLimits& call);

/// Throws RestartGuardTimeout if any key of the lock is known to be blocked by the restart guard,
/// which grants no locks after a memcached restart until earlier leases have expired.
MEMCACHEDLOCK_EXPORT void throw_if_any_guarded(LockRef lock);

/// Returns the suffix that names the lock's scope in a message, or "" if it has none.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string lock_scope_suffix(LockRef lock);

struct CallLimits {
  using Clock = std::chrono::steady_clock;

  std::stop_token stop = {};
  std::optional<Clock::time_point> deadline = {};
  bool skip_if_held = false;  ///< set by try_call(), which never waits for the lock

  [[nodiscard]] CallLimits with(std::stop_token token) const {
    return {std::move(token), deadline, skip_if_held};
  }
  /// Returns a copy whose deadline is the earlier of `new_deadline` and the existing deadline.
  template <class AnyClock, class Duration>
  [[nodiscard]] CallLimits with(
      const std::chrono::time_point<AnyClock, Duration>& new_deadline) const {
    const auto remaining = detail::wait_limit(new_deadline);
    if (!remaining || (deadline && *deadline - Clock::now() < *remaining)) return *this;
    return {stop, Clock::now() + *remaining, skip_if_held};
  }

  [[nodiscard]] bool is_late() const { return deadline && Clock::now() >= *deadline; }
  [[nodiscard]] std::optional<std::chrono::nanoseconds> time_to_deadline() const {
    return deadline ? wait_limit(*deadline) : std::nullopt;
  }
  /// Returns how long the call may still wait, or nullopt if it has no limit of its own.
  [[nodiscard]] std::optional<std::chrono::nanoseconds> time_left() const {
    return skip_if_held ? std::chrono::nanoseconds(0) : time_to_deadline();
  }
  /// Call this before giving up. Throws RestartGuardTimeout if the lock is unavailable because
  /// memcached has recently restarted, so that no caller mistakes that for another holder.
  template <class AnyLock>
  void check_restart_guard([[maybe_unused]] AnyLock& lock) const {
    if constexpr (std::is_convertible_v<AnyLock&, LockRef>) detail::throw_if_any_guarded(lock);
  }
  /// Throws CallSkipped or TimedOut for a call that has used up time_left(). `key` is empty if the
  /// lock has no key, and `suffix` names its scope.
  [[noreturn]] void give_up(const std::string& key, const std::string& suffix) const {
    if (skip_if_held && !is_late()) throw CallSkipped();
    const std::string name = key.empty() ? key : Key({}, {}, key).text();
    throw TimedOut("the deadline passed before the function started" +
                       (name.empty() ? name : " (key \"" + name + "\")") + suffix,
                   name);
  }

  /// Calls `acquire()`, and returns whether it got the lock before the deadline. A request in
  /// flight is not interrupted, so `acquire()` can succeed after the deadline. In that case, this
  /// function releases the lock and returns false.
  template <class AnyLock, class Acquire>
  [[nodiscard]] bool acquires_in_time(AnyLock& lock, const Acquire& acquire) const {
    if (is_late() || !acquire()) return false;
    if (!is_late()) return true;
    if constexpr (requires { lock.waive_at_least(); }) lock.waive_at_least();
    lock.unlock();
    return false;
  }

  /// Acquires a BasicLock or a LockSet, or throws.
  template <class AnyLock>
  void acquire(AnyLock& lock) const {
    if (!skip_if_held && !deadline) return lock.lock(stop);

    if (acquires_in_time(lock, [&] { return detail::lock_for_call(lock, *this); })) return;
    check_restart_guard(lock);
    give_up(LockRef(lock).key(), detail::lock_scope_suffix(lock));
  }
};

}  // namespace memcachedlock::detail
