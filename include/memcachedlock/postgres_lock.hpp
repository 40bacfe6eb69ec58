// PostgresLock: a PostgreSQL advisory lock with the interface of a standard mutex.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <cstdio>
#include <limits>
#include <optional>
#include <pqxx/pqxx>
#include <stop_token>
#include <string>
#include <string_view>
#include <system_error>
#include <utility>

#include "memcachedlock/detail/stores/plain_text.hpp"
#include "memcachedlock/detail/stores/postgres.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock {

/// A session-level PostgreSQL advisory lock with the interface of a standard mutex.
///
/// Use it, for example through with_lockable(), when each writer has its own database connection.
/// It does not need memcached, and has no lease or fencing token. The lock is held until unlock()
/// is called or the session ends, and waiters are served in FIFO order. All functions except
/// unlock() propagate libpqxx exceptions.
///
/// Not thread-safe: only one thread at a time may use the lock and its connection. In addition:
/// - The connection must outlive the lock.
/// - No transaction may be open on the connection during lock() or unlock().
/// - The connection must be to the primary. A standby has separate advisory locks, so an
///   acquisition there throws pqxx::sql_error.
/// - A connection pooler must not share the session, so PgBouncer needs `pool_mode = session`. In a
///   shared session, a key can get two holders or stay locked after its holder exits. An
///   acquisition throws pqxx::sql_error if it detects sharing, but it cannot always do so, and a
///   test under light load may pass.
/// - Behind any pooler, an acquisition needs up to twice as many statements and reads `pg_locks`.
/// - `idle_session_timeout` terminates the session of an idle holder, which releases the lock.
/// - If the session ends, the connection does not reconnect while a lock is held on it.
/// - To bound the wait for an unresponsive server, set `connect_timeout` and `tcp_user_timeout` in
///   the connection string.
///
/// The advisory lock ID is a 64-bit hash of the key, so two keys with the same hash exclude each
/// other.
class MEMCACHEDLOCK_WARN_UNUSED PostgresLock {
 public:
  /// Constructs an unlocked lock without contacting the database.
  PostgresLock(pqxx::connection& connection, std::string_view key)
      : connection_(connection), key_(detail::escape_to_ascii(key)) {}
  /// Deleted, because C++ would treat `{"a", "b"}` as the start and end of one string.
  PostgresLock(pqxx::connection&, detail::TwoLiterals) = delete;
  ~PostgresLock() { unlock(); }
  PostgresLock(const PostgresLock&) = delete;
  PostgresLock& operator=(const PostgresLock&) = delete;

  /// Acquires the lock, blocking until it is available.
  ///
  /// The database's `lock_timeout` and `statement_timeout` apply. If this thread already holds the
  /// key through another object on the same connection, the locks nest, and the key is held until
  /// both are released.
  /// @throws std::system_error if this object already holds the lock, or another thread holds it on
  ///   the same connection.
  /// @throws Cancelled if a stop is requested through `stop`.
  void lock(const std::stop_token& stop = {}) {
    const auto outer = Connections::find(connection_, key_);
    if (held_ || (outer && !is_of_this_thread(*outer))) refuse_to_wait_for_itself();
    throw_if_cancelled(stop);
    if (outer) return nest_in(*outer);
    acquire(stop, "SELECT pg_advisory_lock(hashtextextended($1, 0)) IS NOT NULL");
  }

  /// Tries to acquire the lock without waiting. Returns false if another object or session holds
  /// it.
  ///
  /// A nested std::scoped_lock calls try_lock() on keys that the thread already holds, and would
  /// retry forever if those calls always failed. try_lock() therefore succeeds and nests like
  /// lock() if both of these conditions hold:
  /// - This thread holds the key through another object on the same connection.
  /// - Nesting is already in progress on that connection, which means that two objects hold the
  ///   same key (this key or any other).
  ///
  /// Do not pass two objects with the same key and connection to a single std::scoped_lock, because
  /// it would never return.
  /// @throws std::system_error if this object already holds the lock.
  [[nodiscard]] bool try_lock() {
    if (held_) refuse_to_wait_for_itself();
    const auto outer = Connections::find(connection_, key_);
    if (!outer) return acquire({}, "SELECT pg_try_advisory_lock(hashtextextended($1, 0))");
    const auto is_nested = [](const Hold& hold) { return hold.depth > 1; };
    if (is_of_this_thread(*outer) && Connections::find_if(connection_, is_nested)) nest_in(*outer);
    return held_;
  }

  /// Waits up to `limit` for the lock, and returns whether it was acquired.
  ///
  /// A limit of 0 or less does not wait, and a limit of more than a year waits indefinitely. The
  /// call never waits for another object on the same connection.
  /// @throws Cancelled if a stop is requested through `stop`.
  template <class Rep, class Period>
  [[nodiscard]] bool try_lock_for(const std::chrono::duration<Rep, Period>& limit,
                                  const std::stop_token& stop = {}) {
    return try_within(detail::wait_limit(limit), stop);
  }

  /// Like try_lock_for(), but waits until `deadline`.
  template <class Clock, class Duration>
  [[nodiscard]] bool try_lock_until(const std::chrono::time_point<Clock, Duration>& deadline,
                                    const std::stop_token& stop = {}) {
    return try_within(detail::wait_limit(deadline), stop);
  }

  /// Releases the lock. Never throws.
  ///
  /// If the connection is broken, PostgreSQL has already released the lock. If a transaction is
  /// still open, the connection is closed so that the transaction cannot commit without the lock.
  void unlock() noexcept {
    if (!std::exchange(held_, false)) return;
    const auto hold = Connections::find(connection_, key_);
    const bool is_last = !hold || hold->depth == 1;
    const bool in_transaction = is_last && release();
    Connections::remove(connection_, key_, in_transaction);
  }

  /// Returns whether the lock is held. A broken connection may not be detected until its next
  /// statement.
  [[nodiscard]] bool owns_lock() const {
    return held_ && detail::is_session_open(connection_) &&
           connection_.backendpid() == session_.announced;
  }

 private:
  using Connections = detail::LockedConnections;
  using Hold = Connections::Hold;

  static constexpr const char* shared_session =
      "memcachedlock: a connection pooler shares the session between its clients, so a "
      "PostgresLock can have two holders or stay locked; set pool_mode = session, or use "
      "with_zlock";

  bool try_within(std::optional<std::chrono::nanoseconds> limit, const std::stop_token& stop) {
    using std::chrono::milliseconds;
    using Clock = std::chrono::steady_clock;
    throw_if_cancelled(stop);
    if (held_ || Connections::find(connection_, key_)) return try_lock();
    if (!limit) {
      lock(stop);
      return true;
    }
    const auto deadline = Clock::now() + *limit;
    while (!try_lock()) {
      const auto left = std::chrono::ceil<milliseconds>(deadline - Clock::now());
      if (left.count() <= 0) return false;
      // This is the largest value that lock_timeout accepts.
      constexpr milliseconds longest{std::numeric_limits<std::int32_t>::max()};
      try {
        // The setting applies only to this statement.
        return acquire(stop,
                       "SELECT pg_advisory_lock(hashtextextended($1, 0)) IS NOT NULL"
                       " FROM set_config('lock_timeout', $3, true)",
                       std::to_string(std::min(left, longest).count()));
      } catch (const pqxx::sql_error& error) {
        constexpr std::string_view lock_not_available = "55P03";
        if (error.sqlstate() != lock_not_available) throw;
      }
    }
    return true;
  }

  /// Executes `select`, which returns whether it acquired the lock.
  template <class... Texts>
  bool acquire(const std::stop_token& stop, const std::string& select, const Texts&... texts) {
    throw_if_cancelled(stop);
    Connections::prepare(connection_);
    session_ = {.announced = connection_.backendpid(), .backend = connection_.backendpid()};
    const auto is_current = [&](const Hold& hold) {
      return hold.session.announced == session_.announced;
    };
    if (const auto other = Connections::find_if(connection_, is_current)) session_ = other->session;
    pqxx::result result = run_in_session(stop, select, texts...);
    if (result[0]["acquired"].is_null() && !session_.is_pooled()) {
      // Behind a pooler, the first statement only identifies the connection's session.
      session_ = {.announced = connection_.backendpid(), .backend = result[0]["backend"].as<int>()};
      result = run_in_session(stop, select, texts...);
    }
    if (result[0]["acquired"].is_null()) refuse_shared_session();
    if (result[0]["acquired"].as<bool>()) begin_hold();
    return held_;
  }

  /// Shares the advisory lock of `outer`, after checking that its session still exists.
  void nest_in(const Hold& outer) {
    pqxx::nontransaction work(connection_);
    const int backend = work.exec("SELECT pg_backend_pid()")[0][0].as<int>();
    if (connection_.backendpid() != outer.session.announced) refuse_to_wait_for_itself();
    if (backend != outer.session.backend) refuse_shared_session();
    session_ = outer.session;
    begin_hold();
  }

  void begin_hold() {
    held_ = true;
    Connections::add(connection_, key_, session_);
  }

  /// Returns a row with the columns `backend` and `acquired`. If the current session is not
  /// `session_`, or another client of the pooler holds the lock in it, `select` is skipped and
  /// `acquired` is null.
  template <class... Texts>
  pqxx::result run_in_session(const std::stop_token& stop, const std::string& select,
                              const Texts&... texts) {
    std::string is_ours = "pg_backend_pid() = $2";
    if (session_.is_pooled()) {
      is_ours +=
          " AND NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = $2"
          " AND objsubid = 1 AND ((classid::int8 << 32) | objid::int8) = hashtextextended($1, 0))";
    }
    const std::string statement = "SELECT pg_backend_pid() AS backend, CASE WHEN " + is_ours +
                                  " THEN (" + select +
                                  ") END AS acquired WHERE NOT pg_is_in_recovery()";
    pqxx::result result;
    try {
      pqxx::nontransaction work(connection_);
      const detail::CancelOnStop cancel(connection_, stop);
      result = detail::exec_params(work, statement, key_, session_.backend, texts...);
    } catch (const pqxx::sql_error&) {
      // PostgreSQL can grant the lock even though the statement times out or is canceled.
      release();
      throw_if_cancelled(stop);
      throw;
    }
    if (result.empty()) {
      constexpr const char* read_only_transaction = "25006";
      throw pqxx::sql_error(
          "memcachedlock: the server is a standby, where a PostgresLock does not exclude holders "
          "on the primary; connect with target_session_attrs=read-write",
          statement, read_only_transaction);
    }
    return result;
  }

  /// Ensures that the session does not hold the lock, closing the session if necessary. Returns
  /// whether a transaction was open.
  bool release() noexcept {
    try {
      pqxx::nontransaction work(connection_);
      if (connection_.is_open()) {
        // Suppress PostgreSQL's warning about a lock that the session does not hold.
        const pqxx::result result = detail::exec_params(
            work,
            "SELECT pg_advisory_unlock(hashtextextended($1, 0))"
            " FROM set_config('client_min_messages', 'error', true) WHERE pg_backend_pid() = $2",
            key_, session_.backend);
        if (result.empty() && session_.is_pooled()) {
          (void)std::fputs((std::string(shared_session) + '\n').c_str(), stderr);
        }
      }
    } catch (const pqxx::usage_error&) {
      detail::close_session(connection_);
      return true;
    } catch (const std::exception&) {
      detail::close_session(connection_);
    }
    return false;
  }

  static bool is_of_this_thread(const Hold& hold) {
    return hold.thread == Connections::this_thread();
  }
  [[noreturn]] static void refuse_shared_session() {
    constexpr const char* feature_not_supported = "0A000";
    throw pqxx::sql_error(shared_session, "", feature_not_supported);
  }
  void throw_if_cancelled(const std::stop_token& stop) const {
    if (stop.stop_requested()) throw Cancelled("\"" + key_ + "\": the wait was cancelled", key_);
  }
  [[noreturn]] static void refuse_to_wait_for_itself() {
    throw std::system_error(std::make_error_code(std::errc::resource_deadlock_would_occur),
                            "memcachedlock: this PostgresLock is already held on its connection");
  }

  pqxx::connection& connection_;
  const std::string key_;
  detail::PostgresSession session_;
  bool held_ = false;
};

}  // namespace memcachedlock
