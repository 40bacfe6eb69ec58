// Functions that write within a transaction of their caller. Their locks are kept until it has
// ended. After a conflict the whole transaction begins again.
#include <sqlite3.h>

#include <cstdio>
#include <string>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/sqlite.hpp"

namespace {

void run(sqlite3* database, const std::string& sql) {
  memcachedlock::check_sqlite(database,
                              sqlite3_exec(database, sql.c_str(), nullptr, nullptr, nullptr));
}

int hits_of(sqlite3* database, const std::string& page) {
  int hits = 0;
  const std::string sql = "SELECT hits FROM pages WHERE id = '" + page + "'";
  const auto keep = [](void* to, int, char** column, char**) {
    *static_cast<int*>(to) = std::stoi(column[0]);
    return 0;
  };
  memcachedlock::check_sqlite(database, sqlite3_exec(database, sql.c_str(), keep, &hits, nullptr));
  return hits;
}

}  // namespace

int main() {
  sqlite3* database = nullptr;
  sqlite3* other = nullptr;
  sqlite3_open("outer_transaction.sqlite", &database);
  sqlite3_open("outer_transaction.sqlite", &other);
  run(database, "PRAGMA journal_mode = WAL");
  run(database, "CREATE TABLE IF NOT EXISTS pages (id TEXT PRIMARY KEY, hits INT)");
  run(database, "INSERT OR REPLACE INTO pages VALUES ('home', 0), ('news', 0)");

  int transactions = 0;
  const auto key_fn = [](const std::string& page) { return "pages/" + page; };
  const auto add_hit = [&](const std::string& page) {
    const int hits = hits_of(database, page);
    // Code without a lock writes in between once.
    if (page == "home" && ++transactions == 1) run(other, "UPDATE pages SET hits = hits + 10");
    run(database,
        "UPDATE pages SET hits = " + std::to_string(hits + 1) + " WHERE id = '" + page + "'");
  };

  using Work = memcachedlock::LockedSqliteTransaction;
  memcachedlock::run_transaction<Work>(database, [&](Work& work) {
    memcachedlock::ZLockOptions options;
    options.transaction = memcachedlock::Transaction::outside;
    options.until_transaction_ends = [&](auto lock) { work.keep(std::move(lock)); };
    auto count = memcachedlock::with_zlock<memcachedlock::SqliteConflict>(key_fn, add_hit, options);
    count("home");
    count("news");
  });  // commits, and then releases both locks
  std::printf("news %d, home %d, after %d transactions\n", hits_of(database, "news"),
              hits_of(database, "home"), transactions);
  sqlite3_close(other);
  sqlite3_close(database);
}

// Prints:
// news 11, home 11, after 2 transactions
