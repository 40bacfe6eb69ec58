// What ends the wait of one wrapped call, beside the options of its lock.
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

/// Leaves a try_call() whose lock is held.
struct Skipped {};

/// Like try_lock_for(), but throws Overloaded as lock() does.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool lock_within(LockRef lock,
                                                    std::optional<std::chrono::nanoseconds> limit,
                                                    const std::stop_token& stop);

/// Throws RestartGuardTimeout if the restart guard is known to block any key of the lock.
MEMCACHEDLOCK_EXPORT void raise_if_any_guarded(LockRef lock);

struct CallLimits {
  using Clock = std::chrono::steady_clock;

  std::stop_token stop = {};
  std::optional<Clock::time_point> deadline = {};
  bool skip_if_held = false;  ///< if the lock is held

  [[nodiscard]] CallLimits with(std::stop_token token) const {
    return {std::move(token), deadline, skip_if_held};
  }
  /// The earlier of two deadlines counts.
  template <class AnyClock, class Duration>
  [[nodiscard]] CallLimits with(const std::chrono::time_point<AnyClock, Duration>& time) const {
    const auto left = detail::wait_limit(time);
    if (!left || (deadline && *deadline - Clock::now() < *left)) return *this;
    return {stop, Clock::now() + *left, skip_if_held};
  }

  [[nodiscard]] bool is_late() const { return deadline && Clock::now() >= *deadline; }
  /// Returns how long the call may still wait; nothing if it has no limit of its own.
  [[nodiscard]] std::optional<std::chrono::nanoseconds> time_left() const {
    if (skip_if_held) return std::chrono::nanoseconds(0);
    return deadline ? wait_limit(*deadline) : std::nullopt;
  }
  /// Call this before throwing TimedOut. A call that skips has not waited for the guard.
  template <class AnyLock>
  void check_restart_guard([[maybe_unused]] AnyLock& lock) const {
    if constexpr (std::is_convertible_v<AnyLock&, LockRef>) {
      if (!skip_if_held) detail::raise_if_any_guarded(lock);
    }
  }
  /// Ends a call that has used up time_left(). `key` is empty if it has none.
  [[noreturn]] void give_up(const std::string& key) const {
    if (skip_if_held && !is_late()) throw Skipped();
    const std::string name = key.empty() ? key : Key({}, {}, key).text();
    throw TimedOut("the deadline passed before the function started" +
                       (name.empty() ? name : " (key \"" + name + "\")"),
                   name);
  }

  /// Returns whether `acquire()` has got the lock in time. It may return after the deadline,
  /// because a request is not interrupted.
  template <class AnyLock, class Acquire>
  [[nodiscard]] bool acquires_in_time(AnyLock& lock, const Acquire& acquire) const {
    if (is_late() || !acquire()) return false;
    if (!is_late()) return true;
    if constexpr (requires { lock.waive_at_least(); }) lock.waive_at_least();
    lock.unlock();
    return false;
  }

  /// Acquires a BasicLock or a LockSet within `limit`. Only a call that skips takes a refusal for a
  /// busy key.
  template <class AnyLock>
  [[nodiscard]] bool acquires_within(AnyLock& lock, std::chrono::nanoseconds limit) const {
    return skip_if_held ? lock.try_lock_for(limit, stop) : detail::lock_within(lock, limit, stop);
  }

  /// Acquires a BasicLock or a LockSet that has this LockOptions::max_wait.
  template <class AnyLock>
  void acquire(AnyLock& lock, std::chrono::milliseconds max_wait) const {
    if (!skip_if_held && !deadline) return lock.lock(stop);

    const bool is_acquired = acquires_in_time(lock, [&] {
      const auto left = time_left();
      const bool ends_first =
          left && (max_wait.count() == 0 ||
                   std::chrono::ceil<std::chrono::milliseconds>(*left) <= max_wait);
      if (ends_first) return acquires_within(lock, *left);
      lock.lock(stop);
      return true;
    });
    if (is_acquired) return;
    check_restart_guard(lock);
    give_up(LockRef(lock).key());
  }
};

}  // namespace memcachedlock::detail
