// Optimistic locking with a version column at READ COMMITTED. Four processes update one row, and
// no update is lost, with or without memcached. Variables such as PGHOST name the database.
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <exception>
#include <iostream>
#include <memcachedlock/memcachedlock.hpp>
#include <pqxx/pqxx>
#include <string>
#include <typeinfo>

#include "handler/connection_pool.hpp"

using namespace std::chrono_literals;

namespace {

/// Executes a write in autocommit mode. Throws pqxx::in_doubt_error if the connection fails,
/// because the write may have been committed and must not be retried blindly.
pqxx::result exec_write(pqxx::nontransaction& work, const std::string& sql) {
  try {
    return work.exec(sql);
  } catch (const pqxx::broken_connection& error) {
    throw pqxx::in_doubt_error(error.what());
  } catch (const pqxx::sql_error& error) {
    // A TCP timeout has no SQLSTATE. Server errors that lack one have their own subclasses.
    const auto& state = error.sqlstate();
    const bool is_timeout = state.empty() && typeid(error) == typeid(pqxx::sql_error);
    // Class 08 is a connection exception, and 57P is a shutdown.
    if (is_timeout || state.starts_with("08") || state.starts_with("57P"))
      throw pqxx::in_doubt_error(error.what());
    throw;
  }
}

struct StaleVersion : std::exception {};

void deposit(ConnectionPool& pool, int id, long amount) {
  ConnectionPool::Loan loan(pool);  // borrowed under the lock, so waiters hold no connection
  pqxx::nontransaction work(loan.connection());  // autocommit, without BEGIN and COMMIT
  const std::string where = " WHERE id = " + work.quote(id);
  const pqxx::result found = work.exec("SELECT balance, version FROM wallets" + where);
  const long balance = found.at(0)["balance"].as<long>() + amount;
  const long version = found.at(0)["version"].as<long>();
  const pqxx::result updated = exec_write(  // throws pqxx::in_doubt_error if the connection fails
      work, "UPDATE wallets SET version = version + 1, balance = " + work.quote(balance) + where +
                " AND version = " + work.quote(version));
  if (updated.affected_rows() == 0) throw StaleVersion();  // another writer committed first
}

void make_deposits() {
  auto options = memcachedlock::options_from_environment();
  if (!options.best_effort) options.connect_timeout = options.operation_timeout = 50ms;
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);

  ConnectionPool pool(/*address=*/"", /*size=*/16);
  const auto key_fn = [](const ConnectionPool&, int id, long) {
    return "wallets/" + std::to_string(id);
  };
  const auto locked_deposit = memcachedlock::with_zlock<StaleVersion>(
      client, key_fn, deposit, {.timeout = 500ms, .max_attempts = 10, .max_pending = 8});
  for (int i = 0; i < 3; ++i) {
    try {
      locked_deposit(pool, /*id=*/1, /*amount=*/10);
    } catch (const memcachedlock::Overloaded&) {  // deposit() did not run
      std::cout << "the wallet is busy, try again later\n";
    } catch (const StaleVersion&) {  // nothing was written
      std::cout << "every attempt conflicted, try again later\n";
    }
  }
}

pqxx::result execute(const std::string& sql) {
  pqxx::connection connection;
  return pqxx::nontransaction(connection).exec(sql);
}

}  // namespace

int main() {
  execute("CREATE TABLE wallets (id int PRIMARY KEY, balance bigint, version bigint NOT NULL)");
  execute("INSERT INTO wallets VALUES (1, 0, 0)");

  constexpr int processes = 4;
  for (int i = 0; i < processes; ++i) {
    if (fork() != 0) continue;
    make_deposits();
    return 0;
  }
  for (int i = 0; i < processes; ++i) wait(nullptr);

  const pqxx::result found = execute("SELECT balance, version FROM wallets");
  std::cout << "balance " << found[0][0].c_str() << ", version " << found[0][1].c_str() << '\n';
  execute("DROP TABLE wallets");
}

// Prints:
// balance 120, version 12
