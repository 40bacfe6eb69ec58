// Runs a function under a ZLock and retries it after conflicts, for with_zlock() and ZLock::run().
// An *attempt* is one run of the function.
//
// run_and_retry() is the common case. It acquires the lock once and retries the function until it
// completes without a conflict. During an outage or a deadlock, the acquire returns without the
// lock and the function runs anyway. A lost lease is not an error either, because the store
// protects its own data.
//
// run_in_outer_transaction() is for a transaction that the caller has begun. Only the caller can
// retry that transaction, so the function runs once, and a conflict leaves the lock reserved for
// the caller's next attempt.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <memory>
#include <mutex>
#include <thread>
#include <type_traits>

#include "memcachedlock/any_of.hpp"
#include "memcachedlock/detail/async_result.hpp"
#include "memcachedlock/detail/calls/call.hpp"
#include "memcachedlock/detail/calls/call_limits.hpp"
#include "memcachedlock/detail/calls/call_then.hpp"
#include "memcachedlock/detail/calls/conflict.hpp"
#include "memcachedlock/detail/calls/lock_ref.hpp"
#include "memcachedlock/detail/calls/outer_attempt.hpp"
#include "memcachedlock/detail/calls/repeated_call.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/zlock_options.hpp"

namespace memcachedlock::detail {

template <class Body>
concept TakesAtMostALease = !std::is_invocable_v<Body, const Lease&, bool> && Wrappable<Body>;

/// Warns that a call has had conflicts in all of its attempts, although it held the lock, which
/// should have prevented them. Does nothing unless `first_attempt_lease` is still held.
MEMCACHEDLOCK_EXPORT void warn_of_last_conflict(LockRef lock, const Lease& first_attempt_lease,
                                                int attempts) noexcept;

/// Warns that a call is not retried after a conflict because an argument cannot be reused.
MEMCACHEDLOCK_EXPORT void warn_of_no_retry(LockRef lock, Repetition no_retry_reason) noexcept;

/// Warns that a function returns its conflict type, which is retried only if it is thrown or is the
/// error of a std::expected.
MEMCACHEDLOCK_EXPORT void warn_of_returned_conflict(LockRef lock) noexcept;

template <class Result, class... ConflictErrors>
void warn_if_conflict_is_returned([[maybe_unused]] LockRef lock) {
  if constexpr (std::is_class_v<Result> && (std::is_same_v<Result, ConflictErrors> || ...))
    warn_of_returned_conflict(lock);
}

/// Keeps the call counted toward LockOptions::max_pending of its keys until the returned pointer is
/// destroyed. The call can then release and reacquire the lock without being rejected as a new
/// call.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::shared_ptr<const void> stay_pending(LockRef held);

/// Runs a callable under a lock, and retries it after conflicts. `AnyLock` is a ZLock, or a class
/// that has the same members and befriends ZLockRun.
template <class AnyLock, class... ConflictErrors>
class ZLockRun {
 public:
  ZLockRun(AnyLock& lock, const CallLimits& limits)
      : lock_(lock), options_(options_of(lock)), limits_(limits) {}

  // These accessors are for async_with_zlock(), which is not a friend of the lock class.
  static const ZLockOptions& options_of(const AnyLock& lock) { return *lock.options_; }
  static void notify(const AnyLock& lock, EventKind kind, int attempt) {
    lock.notify(kind, attempt);
  }

  /// Calls `body(lease, is_last_attempt)` for each attempt. `check_arguments()` returns whether the
  /// call's arguments can be passed again to a retry. Both that check and the conversion to
  /// `Result` may read application data, so they run under the lock.
  template <class Result, class Body, class CheckArguments>
  Result run(Body& body, const CheckArguments& check_arguments) {
    using BodyResult = std::invoke_result_t<Body&, const Lease&, bool>;
    static_assert(!AsyncResult<BodyResult>,
                  "memcachedlock: the body returns a coroutine, an awaitable, a future, a task or "
                  "a deferred operation, whose work would run after the lock is released; wait for "
                  "that work in the body, or acquire the lock inside it with co_await "
                  "async_with_zlock() from memcachedlock/asio.hpp");

    detail::warn_if_conflict_is_returned<BodyResult, ConflictErrors...>(lock_);

    if (options_.transaction == Transaction::inside)
      return run_and_retry<Result>(body, check_arguments);
    if constexpr (has_conflict_result<ConflictsOf<Body>>) {
      throw InvalidOption(
          "ZLockOptions::transaction is Transaction::outside, where only an exception aborts the "
          "caller's transaction; throw the conflict instead of returning it in a std::expected or "
          "using a ConflictResult");
    } else {
      return run_in_outer_transaction<Result>(body);
    }
  }

 private:
  template <class Body>
  using ConflictsOf =
      ConflictsWithResult<std::invoke_result_t<Body&, const Lease&, bool>, ConflictErrors...>;

  template <class Result, class Body, class CheckArguments>
  Result run_and_retry(Body& body, const CheckArguments& check_arguments) {
    limits_.acquire(lock_);
    std::unique_lock<AnyLock> unlock_guard(lock_, std::adopt_lock);
    const Lease first_attempt_lease = lock_.lease();
    const Repetition retryability =
        options_.max_attempts > 1 ? check_arguments() : Repetition::possible;

    for (int attempt = 1;; ++attempt) {
      const bool is_last_attempt =
          attempt == options_.max_attempts || retryability != Repetition::possible;
      const Lease lease = attempt == 1 ? first_attempt_lease : lock_.lease();
      const auto call = [&]() -> decltype(auto) { return body(lease, is_last_attempt); };
      const auto on_conflict = [&] {
        lock_.notify(EventKind::conflict, attempt);
        if (!is_last_attempt) throw Retry();
        retryability == Repetition::possible
            ? detail::warn_of_last_conflict(lock_, first_attempt_lease, attempt)
            : detail::warn_of_no_retry(lock_, retryability);
      };

      try {
        // Convert to `Result` last, because a ConflictResult predicate must see the function's
        // original result.
        return static_cast<Result>(detail::detect_conflict<ConflictsOf<Body>>(call, on_conflict));
      } catch (const Retry&) {  // The attempt conflicted, so the loop runs another one.
      }

      // The lock stays held between attempts, so that no other writer can get ahead of the retry.
      std::this_thread::sleep_for(detail::retry_pause(attempt));
      renew_or_lock_again(unlock_guard);
      lock_.notify(EventKind::retried, attempt + 1);
    }
  }

  template <class Result, class Body>
  Result run_in_outer_transaction(Body& body) {
    using ExceptionToThrow =
        typename detail::ConflictMatcher<AnyOf<ConflictErrors...>>::ExceptionToThrow;
    if constexpr (!ConstructibleConflict<ExceptionToThrow>) {
      throw InvalidOption(
          "ZLockOptions::transaction is Transaction::outside, which throws the first listed "
          "ConflictError type; that type must be constructible from a std::string or "
          "default-constructible");
    } else if (acquire_in_outer_transaction() == AfterAcquire::restart_transaction) {
      lock_.notify(EventKind::conflict);
      detail::throw_conflict<ExceptionToThrow>(
          "memcachedlock: this transaction had to wait for the lock and is now stale; retry the "
          "transaction, for which the lock is reserved");
    }
    std::unique_lock<AnyLock> unlock_guard(lock_, std::adopt_lock);
    OuterTransaction::of_this_thread().note_lock(lock_);

    // The application commits only after the function has returned. If it has set
    // `until_transaction_ends`, pass the lock to that callback so that it stays held until then.
    // Otherwise, `unlock_guard` releases the lock on return.
    const auto defer_release_if_configured = [&] {
      if (!options_.until_transaction_ends) return;
      const auto keep_until_transaction_ends = options_.until_transaction_ends;
      unlock_guard.release();
      keep_until_transaction_ends(lock_.defer_release());
    };
    const auto call = [&]() -> Result {
      return static_cast<Result>(body(lock_.lease(), /*is_last_attempt=*/true));
    };
    const auto on_conflict = [&] {
      if (!unlock_guard.owns_lock()) return;  // `until_transaction_ends` now owns the lock
      unlock_guard.release();
      if (OuterTransaction::innermost().is_last_attempt()) {
        lock_.unlock();
      } else {
        lock_.reserve();
      }
      lock_.notify(EventKind::conflict);
    };

    return detail::detect_conflict<ConflictErrors...>(
        [&]() -> decltype(auto) { return detail::call_then(call, defer_release_if_configured); },
        on_conflict);
  }

  enum class AfterAcquire { run, restart_transaction };

  /// Acquires the lock inside the application's transaction. If the call has to wait, the previous
  /// holder may change data that the transaction has already read, so the transaction must be
  /// retried. The lock is then reserved (kept locked for the retry). It is reserved even on the
  /// last attempt, because the application may retry on its own and would have to wait again.
  AfterAcquire acquire_in_outer_transaction() {
    const auto try_lock = [&] {
      return limits_.skip_if_held ? detail::lock_for_call(lock_, limits_)
                                  : detail::try_lock_before_wait(lock_, limits_);
    };
    if (limits_.acquires_in_time(lock_, try_lock)) return AfterAcquire::run;

    if (limits_.skip_if_held || limits_.is_late()) {
      limits_.check_restart_guard(lock_);
      limits_.give_up(LockRef(lock_).key(), detail::lock_scope_suffix(lock_));
    }
    const OuterWait wait_strategy = OuterTransaction::of_this_thread().defer_wait(
        lock_, options_.reservation, limits_, OuterTransaction::innermost().is_last_attempt());
    if (wait_strategy == OuterWait::later) return AfterAcquire::restart_transaction;

    limits_.acquire(lock_);
    if (wait_strategy == OuterWait::now_and_run) return AfterAcquire::run;

    // A fail-open acquire returns without the lock after a deadlock or during an outage. Run the
    // function unlocked in that case, because a retry of the transaction would not get the lock
    // either.
    if (!lock_.owns_lock()) return AfterAcquire::run;
    lock_.reserve();
    OuterTransaction::of_this_thread().note_reservation();
    return AfterAcquire::restart_transaction;
  }

  /// Gives the next attempt a full lease. If the lock was lost or never acquired, waits for it
  /// again.
  void renew_or_lock_again(std::unique_lock<AnyLock>& unlock_guard) {
    try {
      if (lock_.extend()) return;
    } catch (const Error&) {
      return;  // Continue with the old lease, since the store protects its data in any case.
    }

    const auto pending_call_guard = detail::stay_pending(lock_);
    unlock_guard.unlock();
    // The function has already started, so the call's deadline and `skip_if_held` no longer apply.
    lock_.lock(limits_.stop);
    unlock_guard = std::unique_lock(lock_, std::adopt_lock);
  }

  AnyLock& lock_;
  const ZLockOptions& options_;
  const CallLimits& limits_;
};

}  // namespace memcachedlock::detail
