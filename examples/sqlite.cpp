// Writers of a SQLite file read, compute and write under a lock. A fence refuses a writer whose
// lease has ended, however late its write arrives.
#include "memcachedlock/sqlite.hpp"

#include <sqlite3.h>

#include <chrono>
#include <cstdio>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

void run(sqlite3* database, const std::string& sql,
         int (*row)(void*, int, char**, char**) = nullptr, void* result = nullptr) {
  memcachedlock::check_sqlite(database, sqlite3_exec(database, sql.c_str(), row, result, nullptr));
}

int read_hits(sqlite3* database) {
  int hits = 0;
  const auto keep = [](void* result, int, char** columns, char**) {
    *static_cast<int*>(result) = std::stoi(columns[0]);
    return 0;
  };
  run(database, "SELECT hits FROM pages", keep, &hits);
  return hits;
}

int add_hit(sqlite3* database, const memcachedlock::Lease& lease) {
  memcachedlock::SqliteImmediateTransaction transaction(database);
  memcachedlock::fence(database, lease);  // throws LeaseLost if a later holder has written
  const int hits = read_hits(database) + 1;
  run(database, "UPDATE pages SET hits = " + std::to_string(hits));
  transaction.commit();
  return hits;
}

}  // namespace

int main() {
  sqlite3* database = nullptr;
  sqlite3_open("pages.sqlite", &database);
  sqlite3_busy_timeout(database, 5'000);
  memcachedlock::create_fence_table(database);
  run(database, "CREATE TABLE IF NOT EXISTS pages (hits INT)");
  run(database, "DELETE FROM pages");
  run(database, "INSERT INTO pages VALUES (0)");

  const auto client = memcachedlock::MemcachedClient::from_environment();
  memcachedlock::Lock slow(client, "hits", {.timeout = 100ms, .renew = false});
  slow.lock();
  const memcachedlock::Lease old_lease = slow.lease();
  while (slow.owns_lock()) std::this_thread::sleep_for(10ms);  // this process is paused for long

  memcachedlock::Lock next(client, "hits");
  next.lock();
  std::printf("the next holder wrote %d\n", add_hit(database, next.lease()));
  try {
    std::printf("the late writer wrote %d\n", add_hit(database, old_lease));
  } catch (const memcachedlock::LeaseLost&) {
    std::puts("the late writer was refused");
  }
  sqlite3_close(database);
}

// Prints:
// the next holder wrote 1
// the late writer was refused
