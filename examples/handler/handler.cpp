// Sends requests to the handler in handler.hpp and prints its responses. Variables such as PGHOST
// select the database. Use an empty one, because this program creates the table `accounts`.
// It needs PostgreSQL 13 or later.
#include "handler.hpp"

#include <atomic>
#include <chrono>
#include <cstdio>
#include <pqxx/pqxx>
#include <string>
#include <thread>
#include <vector>

using namespace std::chrono_literals;

namespace {

long deposit(long balance) {
  std::this_thread::sleep_for(3ms);  // simulates the work of a request
  return balance + 1;
}

/// Updates four accounts, each from its own thread, and returns the number of failed requests.
int failures_of_four_writers(AccountHandler& handler) {
  std::atomic<int> failures = 0;
  std::vector<std::jthread> writers;
  for (int id = 1; id <= 4; ++id) {
    writers.emplace_back([&, id] {
      for (int request = 0; request < 25; ++request) {
        if (handler.handle(id, deposit) != 200) ++failures;
      }
    });
  }
  writers.clear();  // joins them
  return failures;
}

/// Terminates the handler's sessions that match `condition`, and waits until they have exited.
void terminate_sessions(pqxx::nontransaction& sql, const std::string& condition) {
  const std::string statement =
      "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
      " WHERE application_name = 'example_handler' AND " +
      condition;
  while (!sql.exec(statement).empty()) std::this_thread::sleep_for(10ms);
}

}  // namespace

int main() {
  pqxx::connection connection;
  pqxx::nontransaction sql(connection);
  sql.exec("CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL)");
  sql.exec("INSERT INTO accounts SELECT generate_series(1, 52), 0");
  sql.exec("ANALYZE accounts");

  const auto servers = memcachedlock::servers_from_environment();
  // Omit target_session_attrs behind PgBouncer, where it can reject a promoted standby.
  AccountHandler handler(
      "application_name=example_handler target_session_attrs=read-write "
      "connect_timeout=2 tcp_user_timeout=5000 keepalives_idle=2 keepalives_interval=1",
      servers);
  std::printf("failed requests: %d\n", failures_of_four_writers(handler));
  std::printf("deposited: %ld\n", sql.exec("SELECT sum(balance) FROM accounts")[0][0].as<long>());
  std::printf("no such account: %d\n", handler.handle(99, deposit));
  std::printf("a transfer: %d\n", handler.transfer(2, 1, 25));
  std::printf("the same again, without the money: %d\n", handler.transfer(2, 1, 25));

  const auto overtaken = [&](long balance) {
    sql.exec("UPDATE accounts SET balance = balance + 1 WHERE id = 1");  // takes no lock
    return deposit(balance);
  };
  std::printf("a conflict in each attempt: %d\n", handler.handle(1, overtaken));

  const auto disconnected = [&](long balance) {
    terminate_sessions(sql, "state = 'idle in transaction'");
    return deposit(balance);
  };
  std::printf("the connection breaks: %d\n", handler.handle(1, disconnected));
  std::printf("the next request: %d\n", handler.handle(1, deposit));

  terminate_sessions(sql, "true");
  std::printf("failed requests after all idle connections have ended: %d\n",
              failures_of_four_writers(handler));

  sql.exec("BEGIN; LOCK TABLE accounts");
  AccountHandler impatient("options='-c statement_timeout=500'", servers);
  std::printf("a statement times out: %d\n", impatient.handle(1, deposit));
  sql.exec("ROLLBACK");

  sql.exec("DROP TABLE accounts");
}

// Prints:
// failed requests: 0
// deposited: 100
// no such account: 404
// a transfer: 200
// the same again, without the money: 422
// a conflict in each attempt: 409
// the connection breaks: 503
// the next request: 200
// failed requests after all idle connections have ended: 0
// a statement times out: 503
