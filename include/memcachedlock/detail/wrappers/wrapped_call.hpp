// One call of a function that with_lock() or with_rlock() has wrapped.
//
// Locked::run() has already obtained the key from the key function. LockedCallRunner creates a lock
// object for this call alone and acquires it. run_and_release() then calls the function and
// releases the lock. Lock and RLock are both implemented by LockCore (impl/lock/lock_core.ipp).
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <mutex>
#include <string>
#include <utility>
#include <vector>

#include "memcachedlock/detail/calls/call.hpp"
#include "memcachedlock/detail/calls/call_limits.hpp"
#include "memcachedlock/detail/calls/call_then.hpp"
#include "memcachedlock/detail/calls/throw_lease_lost.hpp"
#include "memcachedlock/detail/wrappers/client_source.hpp"
#include "memcachedlock/lock.hpp"
#include "memcachedlock/lock_set.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/rlock.hpp"

namespace memcachedlock::detail {

/// Whether the lock type has lease() and release(). An application's own lock type, passed to
/// with_lockable(), may lack them.
template <class AnyLock>
concept HasLease = requires(AnyLock& lock) {
  { lock.release() } -> std::same_as<Release>;
  { lock.lease() } -> std::same_as<Lease>;
};

/// Releases the lock, and throws LeaseLost if the lease was lost, because another holder may have
/// run concurrently. If memcached merely does not respond to the release, nothing is thrown,
/// because the lease was still valid when the function finished.
template <class AnyLock>
void release_or_raise(AnyLock& lock, const std::string& key, [[maybe_unused]] const Lease& lease) {
  if constexpr (HasLease<AnyLock>) {
    if (lock.release() == Release::lost) detail::throw_lease_lost(lock, key, lease);
  } else {
    lock.unlock();
  }
}

/// Runs one call under a lock that is already held, and releases the lock. The result is converted
/// to `Result` before the release, because the conversion may read data that the lock protects.
template <class Result, class AnyLock, class F, class... Args>
Result run_and_release(AnyLock& lock, const std::string& key, F& callable, Args&&... args) {
  // If the function throws, this guard unlocks, and the caller gets that exception.
  std::unique_lock<AnyLock> unlock_guard(lock, std::adopt_lock);

  Lease lease;
  if constexpr (HasLease<AnyLock>) lease = lock.lease();

  // call_then() releases the lock before it returns the function's result. `unlock_guard.release()`
  // does not unlock, but only keeps the guard from unlocking a second time.
  return detail::call_then(
      [&]() -> Result {
        return static_cast<Result>(detail::call(callable, lease, std::forward<Args>(args)...));
      },
      [&] { detail::release_or_raise(*unlock_guard.release(), key, lease); });
}

/// How with_lock() and with_rlock() run one call. `AnyLock` is Lock or RLock.
template <class AnyLock>
struct LockedCallRunner {
  ClientSource client;
  LockOptions options;

  /// Runs a call that locks one key.
  template <class Result, class F, class... Args>
  Result run(const std::string& key, const CallLimits& limits, F& callable, Args&&... args) const {
    AnyLock lock(client.current(), key, options);
    limits.acquire(lock);
    return detail::run_and_release<Result>(lock, key, callable, std::forward<Args>(args)...);
  }

  /// Runs a call that locks several keys.
  template <class Result, class F, class... Args>
  Result run(std::vector<std::string> keys, const CallLimits& limits, F& callable,
             Args&&... args) const {
    constexpr LockType type = std::same_as<AnyLock, RLock> ? LockType::rlock : LockType::lock;
    LockSet locks(client.current(), std::move(keys), options, type);
    limits.acquire(locks);
    return detail::run_and_release<Result>(locks, describe_keys(locks.keys()), callable,
                                           std::forward<Args>(args)...);
  }
};

}  // namespace memcachedlock::detail
