// PostgresLock: an advisory lock of PostgreSQL as a lock of the standard library.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <limits>
#include <optional>
#include <pqxx/pqxx>
#include <string>
#include <string_view>
#include <system_error>
#include <utility>

#include "memcachedlock/detail/plain_text.hpp"
#include "memcachedlock/detail/postgres.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/detail/wait_limit.hpp"

namespace memcachedlock {

/// An advisory lock of PostgreSQL that can be used like a mutex.
///
/// Use it with with_lockable() where each writer has a connection to the database. It needs no
/// memcached, and has no lease and no fencing token. It is held until unlock() or the end of the
/// session. Waiters are served in order. All functions except unlock() throw the errors of libpqxx.
///
/// Rules for the connection:
/// - It must outlive the lock, and one thread at a time may use both.
/// - No transaction may be open on it in lock() and unlock().
/// - A pooler must not share its session: PgBouncer needs `pool_mode = session`.
/// - While a lock on it is held, it does not reconnect after the end of its session.
/// - `connect_timeout` and `tcp_user_timeout` in its connection string limit the wait for a server
///   that does not answer.
///
/// The lock's number in PostgreSQL is a 64-bit hash of the key. Two keys with the same hash exclude
/// each other.
class PostgresLock {
 public:
  /// Makes a free lock. Makes no request.
  PostgresLock(pqxx::connection& connection, std::string_view key)
      : connection_(connection), key_(detail::plain_text(key)) {}
  /// Deleted, because two literals in braces are no key.
  PostgresLock(pqxx::connection&, detail::TwoLiterals) = delete;
  ~PostgresLock() { unlock(); }
  PostgresLock(const PostgresLock&) = delete;
  PostgresLock& operator=(const PostgresLock&) = delete;

  /// Acquires the lock, and waits for it as long as necessary.
  ///
  /// The limits of the database apply: `lock_timeout` and `statement_timeout`.
  /// @throws std::system_error if this object already holds the lock.
  void lock() {
    check_free();
    ask("SELECT pg_advisory_lock(hashtextextended($1, 0))");
    had();
  }

  /// Acquires the lock if it is free. Returns false if another session has it.
  [[nodiscard]] bool try_lock() {
    check_free();
    if (!ask("SELECT pg_try_advisory_lock(hashtextextended($1, 0))")[0][0].as<bool>()) return false;
    had();
    return true;
  }

  /// Acquires the lock if that is possible within `limit`. Returns false otherwise.
  ///
  /// A limit of 0 or less means not to wait, and one of more than a year means no limit.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit) {
    return try_within(detail::wait_limit(limit));
  }

  /// Acquires the lock if that is possible before `deadline`. Returns false otherwise.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline) {
    return try_within(detail::wait_limit(deadline));
  }

  /// Releases the lock. Does not throw.
  ///
  /// If the connection has broken, PostgreSQL has already released the lock. If a transaction is
  /// still open, the connection is closed, because the transaction must not commit without the
  /// lock.
  void unlock() noexcept {
    if (!std::exchange(held_, false)) return;
    bool in_transaction = false;
    try {
      pqxx::nontransaction work(connection_);
      if (connection_.is_open()) {
        detail::exec_params(work, "SELECT pg_advisory_unlock(hashtextextended($1, 0))", key_);
      }
    } catch (const pqxx::usage_error&) {
      in_transaction = true;
      detail::close_session(connection_);
    } catch (const std::exception&) {
      detail::close_session(connection_);
    }
    detail::LockedConnections::remove(connection_, in_transaction);
  }

  /// Returns whether the lock is held. A broken connection is only noticed at its next statement.
  [[nodiscard]] bool owns_lock() const {
    return held_ && connection_.is_open() && connection_.backendpid() == session_;
  }

 private:
  /// Sets lock_timeout of the connection, and restores it at the end. An acquire that has to wait
  /// thus takes five statements.
  class LockTimeout {
   public:
    LockTimeout(pqxx::connection& connection, long long milliseconds) : connection_(connection) {
      pqxx::nontransaction work(connection_);
      before_ = work.exec("SHOW lock_timeout")[0][0].as<std::string>();
      set(work, std::to_string(milliseconds));
    }
    ~LockTimeout() {
      try {
        pqxx::nontransaction work(connection_);
        set(work, before_);
      } catch (const std::exception&) {  // the session has gone, and its settings with it
      }
    }
    LockTimeout(const LockTimeout&) = delete;
    LockTimeout& operator=(const LockTimeout&) = delete;

   private:
    static void set(pqxx::nontransaction& work, const std::string& value) {
      work.exec("SET lock_timeout = " + work.quote(value));
    }
    pqxx::connection& connection_;
    std::string before_;
  };

  bool try_within(std::optional<std::chrono::nanoseconds> limit) {
    using std::chrono::milliseconds;
    using Clock = std::chrono::steady_clock;
    if (!limit) {
      lock();
      return true;
    }
    const auto deadline = Clock::now() + *limit;
    while (!try_lock()) {
      const auto left = std::chrono::ceil<milliseconds>(deadline - Clock::now());
      if (left.count() <= 0) return false;
      constexpr milliseconds longest{std::numeric_limits<std::int32_t>::max()};  // of lock_timeout
      const LockTimeout once(connection_, std::min(left, longest).count());
      try {
        lock();
        return true;
      } catch (const pqxx::sql_error& error) {
        constexpr std::string_view lock_not_available = "55P03";
        if (error.sqlstate() != lock_not_available) throw;
      }
    }
    return true;
  }

  pqxx::result ask(const char* statement) {
    detail::LockedConnections::prepare(connection_);
    pqxx::nontransaction work(connection_);
    return detail::exec_params(work, statement, key_);
  }
  void had() {
    session_ = connection_.backendpid();
    held_ = true;
    detail::LockedConnections::add(connection_);
  }
  void check_free() const {
    if (!held_) return;
    throw std::system_error(std::make_error_code(std::errc::resource_deadlock_would_occur),
                            "memcachedlock: this PostgresLock is already held");
  }
  pqxx::connection& connection_;
  const std::string key_;
  int session_ = 0;
  bool held_ = false;
};

}  // namespace memcachedlock
