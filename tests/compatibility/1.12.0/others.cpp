// A service written for version 1.12.0, which fences some of the keys of a majority set. PGHOST and
// others name a PostgreSQL server. Never edit this file to make a change to the library pass.
#include <chrono>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/postgres.hpp>
#include <memcachedlock/sqlite.hpp>
#include <memcachedlock/testing.hpp>
#include <string>
#include <vector>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

using Keys = std::vector<std::string>;

template <class Store>
void reject_late_writer(const MemcachedClient& client, Store& store) {
  create_fence_table(store);
  LockSet earlier(client, {"a", "b"}, {.majority = true});
  earlier.lock();
  const Lease late = earlier.lease();
  CHECK(earlier.release() == Release::released);

  LockSet later(client, {"a", "b"}, {.majority = true});
  later.lock();
  fence(store, Keys{"b"}, later.lease());
  CHECK(throws<LeaseLost>([&] { fence(store, Keys{"b"}, late); }));
  fence(store, Keys{"a"}, late);
  CHECK(later.release() == Release::released);
}

}  // namespace

int main() {
  const testing::Server first;
  const testing::Server second;
  const testing::Server third;
  const MemcachedClient client(first.address() + "," + second.address() + "," + third.address(),
                               {.operation_timeout = 20s});

  sqlite3* database = nullptr;
  check_sqlite(nullptr, sqlite3_open(":memory:", &database));
  reject_late_writer(client, database);
  sqlite3_close(database);

  pqxx::connection connection("");
  pqxx::work work(connection);
  reject_late_writer(client, work);
}
