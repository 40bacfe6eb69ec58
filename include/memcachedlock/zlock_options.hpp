// ZLockOptions: what can be chosen for a ZLock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <functional>
#include <string>

#include "memcachedlock/deferred_release.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock {

/// Which code begins the transaction in which a function under a ZLock writes.
enum class Transaction {
  inside,  ///< The function itself. After a conflict it runs again, with the lock still held.
  outside  ///< A caller of the function. After a conflict the caller repeats the whole transaction.
};

/// Options of ZLock.
///
/// LockOptions describes the members that both have, with their ranges. Two of them have other
/// defaults here, because the store protects its data: `on_unavailable` and `restart_guard`.
struct ZLockOptions {
  /// Length of the lease, and so the time for which a dead writer stops the others. An overrun
  /// costs only a conflict, so set it to a few times the length of a write.
  std::chrono::milliseconds timeout{30'000};
  std::chrono::milliseconds interval{50};  ///< How often the first waiter polls the lock.
  bool renew = false;                      ///< Renews the lease while the lock is held.
  std::string scope = {};                  ///< Separates locks of the same key.
  OwnerId owner = OwnerId::this_thread();  ///< Owner that may enter the lock again.
  OnUnavailable on_unavailable = OnUnavailable::proceed;  ///< What to do without memcached.
  RestartGuard restart_guard = RestartGuard::off;         ///< Which clients wait after a restart.
  bool fair = false;                                      ///< Has no effect.
  std::chrono::milliseconds max_wait{0};                  ///< Longest wait of lock(). 0: no limit.
  std::chrono::milliseconds max_hold{0};  ///< Longest hold with `renew`. 0: no limit.

  /// How often the function runs at most, if it begins the transaction itself. At least 1.
  int max_attempts = 3;
  /// Which code begins the transaction of the store.
  Transaction transaction = Transaction::inside;
  /// How long the lock stays reserved for its owner, which begins the transaction again. More than
  /// 0, up to `timeout`. Used with Transaction::outside.
  std::chrono::milliseconds reservation{1'000};
  /// Receives the lock after the wrapped function has returned, if a caller begins the transaction.
  /// It must keep the lock until the transaction has ended, for example by
  /// LockedTransaction::keep(). Empty: the lock is released when the function returns.
  std::function<void(DeferredRelease)> until_transaction_ends = {};

  /// Returns the options that a ZLock has in common with other locks.
  [[nodiscard]] LockOptions lock_options() const {
    LockOptions all;
    all.timeout = timeout;
    all.interval = interval;
    all.renew = renew;
    all.scope = scope;
    all.owner = owner;
    all.on_unavailable = on_unavailable;
    all.restart_guard = restart_guard;
    all.max_wait = max_wait;
    all.max_hold = max_hold;
    return all;
  }
};

namespace detail {

MEMCACHEDLOCK_EXPORT void check_zlock_options(const ZLockOptions& options);
MEMCACHEDLOCK_EXPORT std::chrono::milliseconds retry_pause(int attempt);

}  // namespace detail

}  // namespace memcachedlock
