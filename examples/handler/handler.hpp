// A request handler that you can copy into your service. It updates PostgreSQL rows under
// with_zlock, and keeps responding when a row is overloaded, a call is slow, a writer crashes or a
// server fails. guide/databases.md explains the lock's options.
//
// The connection string needs these timeouts, or a request can hang for minutes after a failover:
//
//   connect_timeout=2 tcp_user_timeout=5000 keepalives_idle=2 keepalives_interval=1
//
// Set the statement timeout with `ALTER ROLE name SET statement_timeout = '2s'`, because PgBouncer
// rejects it in a connection string. It does not apply to a commit that waits for a synchronous
// standby. Set `idle_in_transaction_session_timeout` for the role too. PostgreSQL's
// `max_connections` must cover the pools of all processes.
//
// If you connect directly, add `target_session_attrs=read-write`, which rejects a demoted primary.
// Open connections are not checked again, so the handler discards one after a read-only error.
//
// Behind PgBouncer, omit `target_session_attrs`. PgBouncer responds with the state from its first
// login, so a promoted standby would be rejected until you run RECONNECT. The timeouts above cover
// only the connection to PgBouncer, so also set `query_timeout = 5` and `query_wait_timeout = 5` in
// pgbouncer.ini. `query_timeout` applies to all clients, and also ends idle transactions and waits
// for advisory locks, so use a separate PgBouncer if other clients need more time.
#pragma once

#include <array>
#include <chrono>
#include <cstdio>
#include <functional>
#include <map>
#include <optional>
#include <pqxx/pqxx>
#include <string>
#include <typeinfo>
#include <utility>

#include "connection_pool.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/postgres.hpp"

/// Updates the table `accounts (id, balance)`. Share one instance among all threads of a process.
class AccountHandler {
 public:
  /// Computes the new balance. It may run several times for one request.
  using Change = std::function<long(long balance)>;

  /// `database` is a libpq connection string with the settings above.
  /// `servers` is the memcached server list.
  AccountHandler(std::string database, const std::string& servers)
      : pool_(std::move(database), /*size=*/16) {  // at least 2 * max_pending per hot key
    using namespace std::chrono_literals;
    auto options = memcachedlock::options_from_environment();
    // Bypass a slow server. A shared cache keeps the defaults, so that its proxy times out first.
    // Remove this check if the proxy has a longer timeout that you cannot change.
    if (!options.best_effort) options.connect_timeout = options.operation_timeout = 50ms;
    const memcachedlock::MemcachedClient client(servers, options);
    const memcachedlock::ZLockOptions limits{
        .timeout = 500ms,    // lease duration: the longest that one attempt holds its key
        .max_attempts = 10,  // conflicts are more frequent while memcached is down
        .max_pending = 8};   // limits the threads and connections that a hot key occupies
    update_ = memcachedlock::with_zlock<memcachedlock::PostgresConflict>(
        client, key_fn, std::bind_front(&AccountHandler::update, this), limits);

    auto of_transfers = limits;
    of_transfers.max_pending = 4;  // lower, because a waiting transfer may hold its other key
    move_money_ = memcachedlock::with_zlock<memcachedlock::PostgresConflict>(
        client, keys_fn, std::bind_front(&AccountHandler::move_money, this), of_transfers);
  }
  AccountHandler& operator=(AccountHandler&&) = delete;  // the wrappers capture `this`

  /// Both return an HTTP status. Unexpected exceptions propagate, and the caller should log them.
  int handle(int id, const Change& change) {
    return status_of([&] { return update_(id, change); });
  }
  int transfer(int from, int to, long sum) {
    if (from == to || sum <= 0) return 400;
    return status_of([&] { return move_money_(from, to, sum); });
  }

 private:
  // Under SERIALIZABLE, writes to different rows of a small table would conflict.
  using Work = pqxx::transaction<pqxx::repeatable_read>;

  // SQLSTATE error codes.
  static constexpr const char* read_only = "25006";
  static constexpr const char* lock_timeout = "55P03";
  static constexpr const char* canceled = "57014";  // statement_timeout

  static std::string key_of(int id) { return "accounts/" + std::to_string(id); }
  static std::string key_fn(int id, const Change&) { return key_of(id); }
  static std::array<std::string, 2> keys_fn(int from, int to, long) {
    return {key_of(from), key_of(to)};
  }

  /// Runs one attempt. with_zlock retries it after a conflict.
  int update(int id, const Change& change) {
    return in_transaction([&](Work& work) {
      const std::optional<long> balance = read_balance(work, id);
      if (!balance) return 404;

      write_balance(work, id, change(*balance));
      return 200;
    });
  }

  /// Runs one attempt. with_zlock retries it after a conflict.
  int move_money(int from, int to, long sum) {
    return in_transaction([&](Work& work) {
      const std::optional<long> source = read_balance(work, from);
      const std::optional<long> target = read_balance(work, to);
      if (!source || !target) return 404;
      if (*source < sum) return 422;

      // Write in ID order, so that opposite transfers cannot deadlock while memcached is down.
      const std::map<int, long> balances{{from, *source - sum}, {to, *target + sum}};
      for (const auto& [id, balance] : balances) write_balance(work, id, balance);
      return 200;
    });
  }

  /// Runs `body` in a transaction, and commits if it returns 200.
  int in_transaction(const std::function<int(Work&)>& body) {
    ConnectionPool::Loan loan(pool_);  // borrowed under the lock, so waiters hold no connection
    pqxx::connection& connection = loan.connection();
    bool committing = false;
    try {
      Work work(connection);
      const int status = body(work);
      committing = status == 200;
      if (committing) work.commit();
      return status;
    } catch (const pqxx::failure& error) {
      const auto* sql = dynamic_cast<const pqxx::sql_error*>(&error);
      if (sql && sql->sqlstate() == read_only) loan.discard();  // the primary was demoted
      if (!is_connection_failure(error)) throw;
      loan.discard();
      if (committing) throw pqxx::in_doubt_error(error.what());
      throw pqxx::broken_connection(error.what());
    }
  }

  /// libpq 13 leaves a connection open after a TCP timeout, so libpqxx does not report the commit
  /// as in doubt. It throws broken_connection or, in version 6.4, a sql_error without a SQLSTATE.
  static bool is_connection_failure(const pqxx::failure& error) {
    if (dynamic_cast<const pqxx::broken_connection*>(&error)) return true;
    const auto* sql = dynamic_cast<const pqxx::sql_error*>(&error);
    if (!sql) return false;
    const auto& state = sql->sqlstate();
    // libpqxx also omits the SQLSTATE of some server errors, but those have their own subclasses.
    if (state.empty()) return typeid(*sql) == typeid(pqxx::sql_error);
    return state.starts_with("08") || state.starts_with("57P");  // 57P: shutdown
  }

  /// With any error status other than 500, nothing was written.
  static int status_of(const std::function<int()>& request) {
    try {
      return request();
    } catch (const memcachedlock::TimedOut&) {
      return 429;  // Overloaded, which the library logs, or a wait timeout if you set max_wait
    } catch (const pqxx::serialization_failure&) {
      return 409;  // all attempts ended in a conflict
    } catch (const pqxx::deadlock_detected&) {
      return 409;
    } catch (const pqxx::in_doubt_error& error) {
      return logged(500, error);  // the commit may have succeeded, so do not retry blindly
    } catch (const pqxx::broken_connection& error) {
      return logged(503, error);  // PostgreSQL is unreachable, or authentication failed
    } catch (const pqxx::sql_error& error) {
      const auto& state = error.sqlstate();
      if (state != read_only && state != lock_timeout && state != canceled) throw;
      return logged(503, error);
    } catch (const ConnectionPool::Exhausted& error) {
      return logged(503, error);  // slow calls hold all connections
    } catch (const memcachedlock::ServersDiffer& error) {
      return logged(503, error);  // the memcached server list is misconfigured
    }
  }

  static int logged(int status, const std::exception& error) {
    std::fprintf(stderr, "status %d: %s\n", status, error.what());
    return status;
  }

  static std::optional<long> read_balance(Work& work, int id) {
    const pqxx::result found = execute(work, "SELECT balance FROM accounts WHERE id = $1", id);
    return found.empty() ? std::nullopt : std::optional(found[0][0].as<long>());
  }

  static void write_balance(Work& work, int id, long balance) {
    execute(work, "UPDATE accounts SET balance = $2 WHERE id = $1", id, balance);
  }

  /// Runs a statement with parameters. libpqxx 7.10 deprecates exec_params().
  static pqxx::result execute(Work& work, const char* sql, auto... values) {
#if PQXX_VERSION_MAJOR * 100 + PQXX_VERSION_MINOR >= 710
    return work.exec(sql, pqxx::params{values...});
#else
    return work.exec_params(sql, values...);
#endif
  }

  ConnectionPool pool_;
  memcachedlock::LockedFunction<int(int, const Change&)> update_;
  memcachedlock::LockedFunction<int(int, int, long)> move_money_;
};
