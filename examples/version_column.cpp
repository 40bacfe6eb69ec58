// Optimistic locking with a version column at READ COMMITTED. Four processes update one row, and
// no update is lost, with or without memcached. Variables such as PGHOST name the database.
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <iostream>
#include <memcachedlock/memcachedlock.hpp>
#include <pqxx/pqxx>
#include <string>

using namespace std::chrono_literals;

namespace {

struct StaleVersion {};

void deposit(pqxx::connection& connection, int id, long amount) {
  pqxx::work work(connection);  // READ COMMITTED, the default
  const std::string where = " WHERE id = " + work.quote(id);
  const pqxx::result found = work.exec("SELECT balance, version FROM wallets" + where);
  const long balance = found.at(0)["balance"].as<long>() + amount;
  const long version = found.at(0)["version"].as<long>();
  const pqxx::result updated =
      work.exec("UPDATE wallets SET version = version + 1, balance = " + work.quote(balance) +
                where + " AND version = " + work.quote(version));
  if (updated.affected_rows() == 0) throw StaleVersion();  // another writer committed first
  work.commit();
}

void make_deposits() {
  pqxx::connection connection;
  const auto key_fn = [](const pqxx::connection&, int id, long) {
    return "wallets/" + std::to_string(id);
  };
  const auto locked_deposit = memcachedlock::with_zlock<StaleVersion>(
      key_fn, deposit, {.timeout = 500ms, .max_attempts = 10});
  for (int i = 0; i < 3; ++i) locked_deposit(connection, /*id=*/1, /*amount=*/10);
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
