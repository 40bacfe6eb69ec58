// Writers of one row in PostgreSQL take turns. They run again after a conflict, and a late writer
// is refused. Variables such as PGHOST name the database.
#include "memcachedlock/postgres.hpp"

#include <cstdio>
#include <pqxx/pqxx>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

namespace {

/// Writes as code that does not use the lock.
void write_without_lock() {
  pqxx::connection connection;
  pqxx::work work(connection);
  work.exec("UPDATE pages SET hits = hits + 100 WHERE path = '/'");
  work.commit();
}

int runs = 0;

/// Reads the row and writes it. In the first run, other code writes in between.
int add_hit(pqxx::transaction_base& work, const std::string& path) {
  const std::string row = " WHERE path = " + work.quote(path);
  const pqxx::result found = work.exec("SELECT hits FROM pages" + row);
  if (++runs == 1) write_without_lock();
  const int hits = found[0][0].as<int>() + 1;
  work.exec("UPDATE pages SET hits = " + std::to_string(hits) + row);
  return hits;
}

/// Calls one wrapped function in the transaction of another.
int count_in_nested_call(pqxx::connection& connection) {
  using memcachedlock::PostgresConflict;
  const auto key_fn = [](const std::string& path) { return "page" + path; };
  const auto count_in = memcachedlock::with_zlock<PostgresConflict>(
      [&](const pqxx::transaction_base&, const std::string& path) { return key_fn(path); }, add_hit,
      {.max_attempts = 1});  // passes a conflict on to the caller that began the transaction
  const auto in_transaction = [&](const std::string& path) {
    pqxx::transaction<pqxx::repeatable_read> work(connection);
    const int hits = count_in(work, path);
    work.commit();
    return hits;
  };
  const auto count = memcachedlock::with_zlock<PostgresConflict>(key_fn, in_transaction);
  return count("/");
}

}  // namespace

int main() {
  pqxx::connection connection;
  {
    pqxx::work work(connection);
    memcachedlock::create_fence_table(work);
    work.exec("CREATE TABLE IF NOT EXISTS pages (path text PRIMARY KEY, hits int NOT NULL)");
    work.exec("INSERT INTO pages VALUES ('/', 0) ON CONFLICT (path) DO UPDATE SET hits = 0");
    work.commit();
  }

  const auto key_fn = [](const std::string& path) { return "page" + path; };
  const auto write = [&](const std::string& path) {
    pqxx::transaction<pqxx::repeatable_read> work(connection);  // after the wait for the lock
    const int hits = add_hit(work, path);
    work.commit();
    return hits;
  };
  const auto count = memcachedlock::with_zlock<memcachedlock::PostgresConflict>(key_fn, write);

  const auto count_fenced = memcachedlock::with_lock(
      key_fn, [&](const memcachedlock::Lease& lease, const std::string& path) {
        pqxx::transaction<pqxx::repeatable_read> work(connection);
        memcachedlock::fence(work, lease);  // throws FenceRejected if the token is stale
        const int hits = add_hit(work, path);
        work.commit();
        return hits;
      });

  const int first = count("/");
  std::printf("%d hits, %d runs\n", first, runs);
  const int second = count_fenced("/");
  std::printf("%d hits, %d runs\n", second, runs);

  runs = 0;
  const int third = count_in_nested_call(connection);
  std::printf("nested: %d hits, %d runs\n", third, runs);
}

// Prints:
// 101 hits, 2 runs
// 102 hits, 3 runs
// nested: 203 hits, 2 runs
