// A service written for the library at e2fcf34, with what it needs of other libraries. It is never
// edited to fit a change of the library. Its argument is this folder. PGHOST and others name a
// PostgreSQL.
#include <boost/asio/io_context.hpp>
#include <fstream>
#include <iterator>
#include <memcachedlock/asio.hpp>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/postgres.hpp>
#include <memcachedlock/postgres_lock.hpp>
#include <memcachedlock/sqlite.hpp>
#include <string>

#include "../d3d1db5/check.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace {

std::string read_file(const std::string& path) {
  std::ifstream file(path);
  CHECK(file.is_open());
  return {std::istreambuf_iterator<char>(file), {}};
}

/// Goes on with the fence table of e2fcf34, and makes another in the schema `locks`. `run` executes
/// SQL.
template <class Store, class Run>
void use_the_tables(const mcl::MemcachedClient& client, Store& store, const Run& run) {
  mcl::create_fence_table(store);
  for (const std::string key : {"page", "Straße/1"}) {
    CHECK(throws<mcl::LeaseLost>([&] { mcl::fence(store, key, {1, 1}); }));
  }
  // A later holder in the scope "shop" has written, to the row that the library at e2fcf34 made.
  run("UPDATE memcachedlock_fence SET token = '" + mcl::FencingToken{~0ULL, 1}.to_string() +
      "' WHERE key LIKE '%shop%'");
  mcl::LockSet set(client, {"page", "Straße/1"});
  mcl::Lock late(client, "page", {.scope = "shop"});
  set.lock();
  late.lock();
  fence(store, set.lease());
  CHECK(throws<mcl::LeaseLost>([&] { fence(store, late.lease()); }));

  const mcl::FenceOptions options{.schema = "locks"};
  create_fence_table(store, options);
  fence(store, late.lease(), options);
  CHECK(throws<mcl::LeaseLost>([&] { fence(store, "page", {1, 1}, options); }));
  reset_fence(store, "page", options);
  fence(store, "page", {1, 1}, options);

  CHECK(throws<mcl::LeaseLost>([&] { fence(store, late.lease()); }));
  void (*const reset)(Store, const std::string&, const mcl::FenceOptions&) = &mcl::reset_fence;
  reset(store, "page", {});
  fence(store, late.lease());
}

void write_to_sqlite(const mcl::MemcachedClient& client, const std::string& folder) {
  sqlite3* database = nullptr;
  mcl::check_sqlite(nullptr, sqlite3_open(":memory:", &database));
  const auto run = [&](const std::string& sql) {
    mcl::check_sqlite(database, sqlite3_exec(database, sql.c_str(), nullptr, nullptr, nullptr));
  };
  run(read_file(folder + "/fence_sqlite.sql") + "ATTACH ':memory:' AS locks");
  use_the_tables<sqlite3*>(client, database, run);
  sqlite3_close(database);
}

void write_to_postgres(const mcl::MemcachedClient& client, const std::string& folder) {
  pqxx::connection connection("");
  pqxx::work work(connection);
  const auto run = [&](const std::string& sql) { work.exec(sql); };
  run(read_file(folder + "/fence_postgres.sql") + "CREATE SCHEMA locks");
  use_the_tables<pqxx::transaction_base&>(client, work, run);
  work.commit();
}

void stop_a_wait_in_postgres() {
  pqxx::connection first("");
  pqxx::connection second("");
  mcl::PostgresLock held(first, "key");
  held.lock();
  std::jthread([&](const std::stop_token& stop) {
    mcl::PostgresLock waiter(second, "key");
    CHECK(throws<mcl::Cancelled>([&] { waiter.lock(stop); }));
    CHECK(throws<mcl::Cancelled>([&] { return waiter.try_lock_for(20s, stop); }));
  }).request_stop();
}

void lock_on_a_loop(mcl::LockSet&& set) {
  boost::asio::io_context loop;
  bool released = false;
  async_lock(loop, set, [&](const std::exception_ptr& error) {
    CHECK(!error && set.owns_lock());
    async_release(loop, set, [&](const std::exception_ptr& failure, mcl::Release release) {
      released = !failure && release == mcl::Release::released;
    });
  });
  loop.run();
  CHECK(released);
}

}  // namespace

int main(int argc, char** argv) {
  CHECK(argc == 2);
  const mcl::MemcachedClient client(
      mcl::servers_from_environment(),
      {.connect_timeout = 20s, .operation_timeout = 20s, .restart_window = 0s});
  // New servers grant no majority until the longest lease has passed, so this one is short and
  // first.
  lock_on_a_loop(mcl::MajorityLock(client, "leader", {.timeout = 3s, .renew = true}));
  lock_on_a_loop(mcl::LockSet(client, {"a", "b"}));
  write_to_sqlite(client, argv[1]);
  write_to_postgres(client, argv[1]);
  stop_a_wait_in_postgres();
  std::puts("as at e2fcf34");
}
