// LockedTransaction: a transaction of a database that keeps locks until it has ended.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <exception>
#include <functional>
#include <string>
#include <thread>
#include <type_traits>
#include <utility>
#include <vector>

#include "memcachedlock/deferred_waits.hpp"
#include "memcachedlock/detail/calls/call_then.hpp"
#include "memcachedlock/detail/thread_end.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock {

/// A transaction that keeps locks until it has ended.
///
/// Use it if functions under locks write in a transaction that their caller begins. If a lock were
/// released earlier, the next holder could not see the writes. PostgresTransaction and
/// LockedSqliteTransaction are such classes. One thread at a time may use an object.
///
/// The locks are released after a commit, an abort or an exception. After a conflict they stay
/// reserved for their owner, which begins again: see ZLockOptions::reservation.
/// @tparam Tx Class of the transaction. Its constructor begins one, its destructor aborts it unless
///   it has ended, and it has `commit()` and `abort()`.
/// @tparam ConflictErrors What `Tx` throws if another transaction was faster.
template <class Tx, class... ConflictErrors>
class LockedTransaction {
 public:
  /// Begins the transaction. Throws what the constructor of `Tx` throws.
  template <class... Args>
  requires std::constructible_from<Tx, Args...>
  explicit LockedTransaction(Args&&... args) : transaction_(std::forward<Args>(args)...) {}
  ~LockedTransaction() = default;  // ends the transaction, then releases the locks
  LockedTransaction(const LockedTransaction&) = delete;
  LockedTransaction& operator=(const LockedTransaction&) = delete;

  /// Returns the transaction. End it by commit() and abort() of this class, not by its own
  /// functions.
  Tx& operator*() noexcept { return transaction_; }
  /// Returns the transaction, like operator*().
  Tx* operator->() noexcept { return &transaction_; }

  /// Keeps a lock until the transaction has ended.
  ///
  /// Give it to the lock as ZLockOptions::until_transaction_ends:
  /// @code
  /// options.until_transaction_ends = [&](memcachedlock::DeferredRelease lock) {
  ///   transaction.keep(std::move(lock));
  /// };
  /// @endcode
  void keep(DeferredRelease lock) { locks_.all.push_back(std::move(lock)); }

  /// Commits the transaction, and then releases the locks.
  ///
  /// Throws what `Tx::commit()` throws. After a conflict the locks stay reserved.
  void commit() {
    const ReleaseAtEnd release{locks_};
    detail::watch_for<ConflictErrors...>([&] { transaction_.commit(); }, [&] { locks_.end(true); });
  }

  /// Aborts the transaction, and then releases the locks. Throws what `Tx::abort()` throws.
  void abort() { abort(false); }
  /// Aborts the transaction after a conflict. The locks stay reserved, because it will begin again.
  void abort_for_retry() { abort(true); }

  /// Returns whether the exception that is being handled is a conflict. Call it in a `catch` block.
  [[nodiscard]] static bool handling_conflict() {
    return detail::handling_any_of<ConflictErrors...>();
  }

 private:
  struct Locks {
    std::vector<DeferredRelease> all;

    Locks() = default;
    Locks(const Locks&) = delete;
    Locks& operator=(const Locks&) = delete;
    ~Locks() { end(false); }

    void end(bool reserve) {
      while (!all.empty()) {
        const DeferredRelease lock = std::move(all.back());
        all.pop_back();
        reserve && !detail::is_last_outer_attempt() ? lock.reserve() : lock();
      }
    }
  };

  /// Releases the locks that are left at the end of a scope.
  struct ReleaseAtEnd {
    Locks& locks;

    ~ReleaseAtEnd() { locks.end(false); }
  };

  void abort(bool retry) {
    const ReleaseAtEnd release{locks_};
    detail::watch_for<std::exception, ConflictErrors...>([&] { transaction_.abort(); },
                                                         [&] { locks_.end(retry); });
    locks_.end(retry);
  }

  Locks locks_;
  Tx transaction_;
};

namespace detail {

/// Only its type is used: the ConflictErrors of a LockedTransaction, or of a class derived from it.
/// `test` must be its handling_conflict(), which a derived class may have replaced.
template <auto test, class Tx, class... ConflictErrors>
requires std::same_as<std::integral_constant<decltype(test), test>,
                      std::integral_constant<
                          bool (*)(), &LockedTransaction<Tx, ConflictErrors...>::handling_conflict>>
    AnyOf<ConflictErrors...> conflicts_of(
        const LockedTransaction<Tx, ConflictErrors...>& transaction);

template <class Transaction>
using ConflictsOf =
    decltype(detail::conflicts_of<&Transaction::handling_conflict>(std::declval<Transaction&>()));

/// Like watch_for(), with the conflicts of a `Transaction`.
template <class Transaction, class Call, class OnConflict>
auto watch_transaction(const Call& call, const OnConflict& on_conflict)
    -> std::invoke_result_t<const Call&> {
  if constexpr (requires { typename ConflictsOf<Transaction>; }) {
    return detail::watch_for<ConflictsOf<Transaction>>(call, on_conflict);
  } else {
    try {
      return call();
    } catch (...) {
      if (!thread_ends() && Transaction::handling_conflict()) on_conflict();
      throw;
    }
  }
}

}  // namespace detail

/// Runs `body` in a transaction and commits it. After a conflict it begins again.
///
/// Use it around functions that are wrapped by with_zlock() with Transaction::outside. A lock for
/// which such a function had to wait is reserved for the next attempt. Each attempt has a new
/// transaction and comes after a short pause. Locks may be taken in any order: see DeferredWaits.
/// Returns what `body` returns.
///
/// Exceptions other than conflicts leave the function at once, and so does the conflict of the last
/// attempt. The transaction is aborted then, and its locks are released. Only a lock for which the
/// attempt had to wait stays reserved, so that the caller can try again in a loop of its own.
/// @tparam Transaction A LockedTransaction.
/// @param begin The only argument of the constructor of `Transaction`, such as a connection.
/// @param body Called as `body(transaction)`.
/// @param max_attempts How often `body` runs at most. At least 1.
/// @throws InvalidOption if `max_attempts` is less than 1.
template <class Transaction, class Begin, class Body>
auto run_transaction(Begin& begin, Body&& body, int max_attempts = 10)
    -> std::invoke_result_t<Body&, Transaction&> {
  if (max_attempts < 1) {
    throw InvalidOption("run_transaction: max_attempts is " + std::to_string(max_attempts) +
                        "; it must be at least 1");
  }
  DeferredWaits waits;
  for (int attempt = 1;; ++attempt) {
    if (attempt == max_attempts) detail::note_last_attempt(waits);
    const auto run = [&]() -> decltype(auto) {
      Transaction transaction(begin);
      const auto call = [&]() -> decltype(auto) { return std::invoke(body, transaction); };
      return detail::watch_transaction<Transaction>(
          [&]() -> decltype(auto) {
            return detail::call_then(call, [&] { transaction.commit(); });
          },
          [&] { transaction.abort_for_retry(); });
    };
    try {
      return detail::watch_transaction<Transaction>(run, [&] {
        if (attempt < max_attempts) throw detail::Retry();
        waits.wait();
      });
    } catch (const detail::Retry&) {  // the next attempt follows
    }
    std::this_thread::sleep_for(detail::retry_pause(attempt));
    detail::note_retry(waits);
    waits.wait();
  }
}

}  // namespace memcachedlock
