// A service written for the library at d3d1db5, with what it needs of other libraries. It is never
// edited to fit a change of the library. Its argument is this folder. PGHOST and others name a
// PostgreSQL.
#include <boost/asio/co_spawn.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/use_awaitable.hpp>
#include <fstream>
#include <iterator>
#include <memcachedlock/asio.hpp>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/postgres.hpp>
#include <memcachedlock/sqlite.hpp>
#include <string>
#include <utility>  // Boost 1.74 needs it first
#include <vector>

#include "check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;
namespace asio = boost::asio;

namespace {

std::string read_file(const std::string& path) {
  std::ifstream file(path);
  CHECK(file.is_open());
  return {std::istreambuf_iterator<char>(file), {}};
}

/// Goes on with the fence table of d3d1db5. `run` executes SQL.
template <class Store, class Run>
void use_the_table(const MemcachedClient& client, Store& store, const Run& run) {
  const std::vector<std::string> keys{"page", "reports/daily", "Straße/1", R"(C:\pages)",
                                      std::string(600, 'k')};
  // New servers grant no majority until the longest lease has passed, so these leases are short.
  const LockOptions options{.timeout = 3s, .renew = true};
  LockSet set(client, keys, options);
  set.lock();
  MajorityLock leader(client, "leader", options);
  leader.lock();
  std::vector<std::string> names = keys;
  for (const auto& [name, token] : leader.lease().fencing_tokens()) names.push_back(name);
  for (const std::string& name : names) {
    CHECK(throws<LeaseLost>([&] { fence(store, name, FencingToken{1, 1}); }));
  }
  fence(store, set.lease());
  fence(store, leader.lease());

  // A later holder has written with the library at d3d1db5, which knows only these rows.
  const std::string later = "UPDATE memcachedlock_fence SET token = '" +
                            FencingToken{~0ULL, 1}.to_string() + "' WHERE key IN ";
  run(later + "('page', '^1^leader', '^2^leader')");
  CHECK(throws<LeaseLost>([&] { fence(store, set.lease()); }));
  CHECK(throws<LeaseLost>([&] { fence(store, leader.lease()); }));
  fence(store, std::vector{"reports/daily"}, set.lease());
  reset_fence(store, "page");
  reset_fence(store, "leader");
  fence(store, set.lease());
  fence(store, leader.lease());
}

void write_to_sqlite(const MemcachedClient& client, const std::string& folder) {
  sqlite3* database = nullptr;
  check_sqlite(nullptr, sqlite3_open(":memory:", &database));
  const auto run = [&](const std::string& sql) {
    check_sqlite(database, sqlite3_exec(database, sql.c_str(), nullptr, nullptr, nullptr));
  };
  run(read_file(folder + "/fence_sqlite.sql"));
  create_fence_table(database);
  {
    SqliteImmediateTransaction transaction(database);
    use_the_table(client, database, run);
    transaction.commit();
  }
  sqlite3_close(database);
}

void write_to_postgres(const MemcachedClient& client, const std::string& folder) {
  pqxx::connection connection("");
  pqxx::work work(connection);
  const auto run = [&](const std::string& sql) { work.exec(sql); };
  run(read_file(folder + "/fence_postgres.sql"));
  create_fence_table(work);
  use_the_table(client, work, run);
  work.commit();
}

asio::awaitable<int> count_tokens(const Lease& lease) {
  co_return lease.owns_lock() ? static_cast<int>(lease.fencing_tokens().size()) : 0;
}

asio::awaitable<void> serve(asio::io_context& loop, const MemcachedClient& client) {
  // Each object is an owner of its own, although one thread runs both.
  RLock first(client, "loop");
  RLock second(client, "loop");
  BasicLock& any = first;
  co_await async_lock(loop, any, asio::use_awaitable);
  const bool entered = co_await async_try_lock_for(loop, second, 10ms, asio::use_awaitable);
  const bool extended = co_await async_extend(loop, first, asio::use_awaitable);
  CHECK(!entered && extended);
  std::thread([&] { CHECK(first.owns_lock()); }).join();
  const Release release = co_await async_release(loop, first, asio::use_awaitable);
  CHECK(release == Release::released);
  const int tokens = co_await async_with_lock(loop, second, &count_tokens, asio::use_awaitable);
  CHECK(tokens == 1 && !second.owns_lock());

  const LockOptions together{.owner = OwnerId::unique()};
  RLock outer(client, "loop", together);
  RLock inner(client, "loop", together);
  co_await async_lock(loop.get_executor(), outer, asio::use_awaitable);
  co_await async_lock(loop.get_executor(), inner, asio::use_awaitable);
  CHECK(inner.fencing_token() == outer.fencing_token());
}

void wait_without_a_thread(const MemcachedClient& client) {
  asio::io_context loop;
  int ended = 0;
  asio::co_spawn(loop, serve(loop, client), [&](const std::exception_ptr& error) {
    if (error) std::rethrow_exception(error);
    ++ended;
  });
  Lock held(client, "busy");
  held.lock();
  Lock waiter(client, "busy", {.max_wait = 20ms});
  async_lock(loop, waiter, [&](const std::exception_ptr& error) {
    CHECK(error && throws<TimedOut>([&] { std::rethrow_exception(error); }));
    ++ended;
  });
  loop.run();
  CHECK(ended == 2);
}

}  // namespace

int main(int argc, char** argv) {
  CHECK(argc == 2);
  const MemcachedClient client(
      servers_from_environment(),
      {.connect_timeout = 20s, .operation_timeout = 20s, .restart_window = 0s});
  write_to_sqlite(client, argv[1]);
  write_to_postgres(client, argv[1]);
  wait_without_a_thread(client);
  std::puts("as at d3d1db5");
}
