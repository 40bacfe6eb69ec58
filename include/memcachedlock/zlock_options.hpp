// ZLockOptions: what can be chosen for a ZLock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <functional>
#include <string>

#include "memcachedlock/deferred_release.hpp"
#include "memcachedlock/detail/first_lease.hpp"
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
  /// Length of the lease: how long a writer that lives keeps the others out. How long a dead one
  /// does so depends on `first_lease`.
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
  /// Length of the lease that an acquire begins with. While the lock is held, a background thread
  /// renews it to twice its age, up to `timeout`. So a dead writer stops the others for up to twice
  /// as long as it had worked, but a stall that outlasts the lease costs the lock too. extend()
  /// renews it in the same way. A value of `timeout` or more switches this off.
  ///
  /// 0 lets the library choose. It takes 400 ms under with_zlock() if no code can see the lease:
  /// the function takes no Lease, `on_unavailable` is `proceed`, and none of `renew`,
  /// `restart_guard` and `until_transaction_ends` is set. Otherwise, and for a `timeout` of up to
  /// 1 s, it takes `timeout`. A stall costs the lease of 400 ms only if another writer takes the
  /// key.
  std::chrono::milliseconds first_lease{0};
  /// Limit of the calls of this process that wait for the key or work under it. 0: no limit. A
  /// later attempt of a call is never refused. With a limit, threads under with_zlock() pass the
  /// key on without a request if no code can see the lease. Their events may then show the same
  /// fencing token.
  int max_pending = 0;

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
    all.max_pending = max_pending;
    return all;
  }
};

namespace detail {

/// Whether the program has the Lease of a ZLock, or the lock object that would give it that.
enum class LeaseIs { visible, out_of_sight };

[[nodiscard]] MEMCACHEDLOCK_EXPORT FirstLease first_lease_of(const ZLockOptions& options,
                                                             LeaseIs lease) noexcept;
MEMCACHEDLOCK_EXPORT void check_zlock_options(const ZLockOptions& options);
MEMCACHEDLOCK_EXPORT std::chrono::milliseconds retry_pause(int attempt);

}  // namespace detail

}  // namespace memcachedlock
