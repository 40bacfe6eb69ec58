// A request handler to copy. It changes rows of PostgreSQL under with_zlock, and goes on answering
// if a call is slow, a writer dies, or memcached fails. guide/services.md explains its settings.
#pragma once

#include <chrono>
#include <functional>
#include <pqxx/pqxx>
#include <string>
#include <utility>

#include "connection_pool.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/postgres.hpp"

/// Changes the table `accounts (id, balance)`. All threads of a process share one object.
class AccountHandler {
 public:
  /// Computes the new balance. It may run several times for one request.
  using Change = std::function<long(long balance)>;

  /// `database` is a connection string of libpq, and `servers` the server list of memcached.
  AccountHandler(std::string database, const std::string& servers)
      : pool_(std::move(database), /*size=*/8) {
    using namespace std::chrono_literals;
    auto options = memcachedlock::options_from_environment();
    options.connect_timeout = options.operation_timeout = 50ms;  // a slower memcached is skipped
    const memcachedlock::MemcachedClient client(servers, options);
    update_ = memcachedlock::with_zlock<memcachedlock::PostgresConflict>(
        client, key_fn, std::bind_front(&AccountHandler::update, this),
        {.timeout = 500ms,    // a slow call keeps its key for this long at most
         .max_attempts = 10,  // conflicts come back while memcached is away
         .max_pending = 8});  // a busy key occupies so many threads at most
  }
  AccountHandler& operator=(AccountHandler&&) = delete;  // no copies or moves: update_ keeps `this`

  /// Returns an HTTP status. Other exceptions are left to the server, which should log them.
  int handle(int id, const Change& change) {
    try {
      return update_(id, change) ? 200 : 404;
    } catch (const memcachedlock::Overloaded&) {
      return 429;  // the account has too many requests, and nothing was written
    } catch (const pqxx::serialization_failure&) {
      return 409;  // the attempts are used up, and nothing was written
    } catch (const pqxx::deadlock_detected&) {
      return 409;
    } catch (const pqxx::broken_connection&) {
      return 503;  // PostgreSQL is away
    } catch (const ConnectionPool::Exhausted&) {
      return 503;  // other calls hang
    } catch (const pqxx::in_doubt_error&) {
      return 500;  // the commit may have succeeded, so a repetition could write twice
    }
  }

 private:
  static std::string key_fn(int id, const Change&) { return "accounts/" + std::to_string(id); }

  /// Makes one attempt. Returns false if there is no such account.
  bool update(int id, const Change& change) {
    ConnectionPool::Loan loan(pool_);  // after the wait for the lock, so waiters occupy none
    // Under SERIALIZABLE, the writers of different rows of a small table would conflict.
    pqxx::transaction<pqxx::repeatable_read> work(loan.connection());
    const pqxx::result found = execute(work, "SELECT balance FROM accounts WHERE id = $1", id);
    if (found.empty()) return false;

    const long balance = change(found[0][0].as<long>());
    execute(work, "UPDATE accounts SET balance = $2 WHERE id = $1", id, balance);
    work.commit();
    return true;
  }

  /// Runs a statement with parameters. libpqxx 7.10 deprecates exec_params().
  static pqxx::result execute(pqxx::transaction_base& work, const char* sql, auto... values) {
#if PQXX_VERSION_MAJOR * 100 + PQXX_VERSION_MINOR >= 710
    return work.exec(sql, pqxx::params{values...});
#else
    return work.exec_params(sql, values...);
#endif
  }

  ConnectionPool pool_;
  memcachedlock::LockedFunction<bool(int, const Change&)> update_;
};
