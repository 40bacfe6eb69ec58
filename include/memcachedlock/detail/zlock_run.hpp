// What ZLock::run() does, for one key or several.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <mutex>
#include <stop_token>
#include <thread>
#include <type_traits>

#include "memcachedlock/any_of.hpp"
#include "memcachedlock/deferred_waits.hpp"
#include "memcachedlock/detail/awaitable.hpp"
#include "memcachedlock/detail/call.hpp"
#include "memcachedlock/detail/call_then.hpp"
#include "memcachedlock/detail/conflict.hpp"
#include "memcachedlock/detail/last_attempt.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/zlock_options.hpp"

namespace memcachedlock::detail {

template <class Body>
concept TakesAtMostALease = !std::is_invocable_v<Body, const Lease&, bool> && Wrappable<Body>;

/// Runs a callable under a ZLock, or under a class that has its members and befriends this one.
template <class AnyLock, class... ConflictErrors>
class ZLockRun {
 public:
  ZLockRun(AnyLock& lock, const ZLockOptions& options, const std::stop_token& stop)
      : lock_(lock), options_(options), stop_(stop) {}

  template <class Body>
  auto operator()(Body& body) -> std::invoke_result_t<Body&, const Lease&, bool> {
    static_assert(
        !NotDoneYet<std::invoke_result_t<Body&, const Lease&, bool>>,
        "memcachedlock: the body returns a coroutine, an awaitable or a future, whose work "
        "would be done when the lock is released; take the lock inside it, by co_await "
        "async_lock() of memcachedlock/asio.hpp");
    return options_.transaction == Transaction::inside ? run_inside(body) : run_outside(body);
  }

 private:
  template <class Body>
  auto run_inside(Body& body) -> std::invoke_result_t<Body&, const Lease&, bool> {
    lock_.lock(stop_);
    std::unique_lock<AnyLock> held(lock_, std::adopt_lock);
    for (int attempt = 1;; ++attempt) {
      const bool last = attempt == options_.max_attempts;
      try {
        return detail::watch_for<ConflictErrors...>(
            [&]() -> decltype(auto) { return body(lock_.lease(), last); },
            [&] {
              lock_.notify(EventKind::conflict, attempt);
              if (!last) throw Retry();
            });
      } catch (const Retry&) {  // the next attempt follows
      }
      std::this_thread::sleep_for(detail::retry_pause(attempt));
      renew_or_lock_again(held);
      lock_.notify(EventKind::retried, attempt + 1);
    }
  }

  template <class Body>
  auto run_outside(Body& body) -> std::invoke_result_t<Body&, const Lease&, bool> {
    using First = typename detail::Handling<AnyOf<ConflictErrors...>>::First;
    if constexpr (!Throwable<First>) {
      throw InvalidOption(
          "ZLockOptions::transaction is Transaction::outside, which throws the first ConflictError "
          "itself; name one before it that can be made from a std::string, or from nothing");
    } else if (!lock_.try_lock_for(std::chrono::seconds(0), stop_)) {
      if (!defer_wait(lock_, options_.reservation, stop_, LastAttempt::is_running())) {
        lock_.lock(stop_);
        // Also in a last attempt, because a caller's own retry would otherwise have to wait again.
        lock_.reserve();
      }
      lock_.notify(EventKind::conflict);
      detail::throw_conflict<First>(
          "memcachedlock: had to wait for the lock, so this transaction is out of date; begin it "
          "anew, the lock is reserved");
    }
    std::unique_lock<AnyLock> held(lock_, std::adopt_lock);
    note_outer_lock(lock_);
    const auto release_or_defer = [&] {
      if (!options_.until_transaction_ends) return;
      const auto keep = options_.until_transaction_ends;
      held.release();
      keep(lock_.defer_release());
    };
    const auto run = [&]() -> decltype(auto) { return body(lock_.lease(), /*last=*/true); };
    return detail::watch_for<ConflictErrors...>(
        [&]() -> decltype(auto) { return detail::call_then(run, release_or_defer); },
        [&] {
          if (!held.owns_lock()) return;
          held.release();
          LastAttempt::is_running() ? lock_.unlock() : lock_.reserve();
          lock_.notify(EventKind::conflict);
        });
  }

  void renew_or_lock_again(std::unique_lock<AnyLock>& held) {
    try {
      if (lock_.extend()) return;
    } catch (const Error&) {
      return;  // the lease runs on; the store protects its data in any case
    }
    held.unlock();
    lock_.lock(stop_);
    held = std::unique_lock(lock_, std::adopt_lock);
  }

  AnyLock& lock_;
  const ZLockOptions& options_;
  const std::stop_token& stop_;
};

}  // namespace memcachedlock::detail
