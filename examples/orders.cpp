// An order locks all its products on a majority of three servers, and is fenced in PostgreSQL.
// Variables such as PGHOST name the database. To run several processes, pass your own servers to
// make_client(), and create `products` as an ordinary table.
#include <chrono>
#include <cstdio>
#include <map>
#include <mutex>
#include <pqxx/pqxx>
#include <string>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/postgres.hpp"
#include "memcachedlock/testing.hpp"

namespace {

using namespace std::chrono_literals;
using Order = std::map<int, int>;  // the quantity of each product

int stock_of(pqxx::transaction_base& work, int product) {
  return work.exec("SELECT stock FROM products WHERE id = " + work.quote(product))[0][0].as<int>();
}

void take_from_stock(pqxx::transaction_base& work, int product, int quantity) {
  const int rest = stock_of(work, product) - quantity;
  work.exec("UPDATE products SET stock = " + work.quote(rest) +
            " WHERE id = " + work.quote(product));
}

memcachedlock::MemcachedClient make_client(const std::string& three_servers) {
  auto options = memcachedlock::options_from_environment();
  options.connect_timeout = options.operation_timeout = 300ms;
  return memcachedlock::MemcachedClient(three_servers, options);
}

void place_order(const memcachedlock::MemcachedClient& client, pqxx::connection& database,
                 const Order& order) {
  std::vector<std::string> keys;
  for (const auto& item : order) keys.push_back("product/" + std::to_string(item.first));
  memcachedlock::LockSet products(client, keys, {.timeout = 10s, .max_wait = 2s, .majority = true});
  const std::lock_guard held(products);

  pqxx::work work(database);
  work.exec("SET LOCAL idle_in_transaction_session_timeout = '5s'; SET LOCAL lock_timeout = '1s'");
  memcachedlock::fence(work, products.lease());
  for (const auto& [product, quantity] : order) take_from_stock(work, product, quantity);
  work.commit();
}

}  // namespace

int main() {
  pqxx::connection database;
  pqxx::work setup(database);
  memcachedlock::create_fence_table(setup);
  setup.exec("CREATE TEMPORARY TABLE products AS SELECT generate_series(1, 9) AS id, 10 AS stock");
  setup.commit();

  memcachedlock::testing::Server a, b, c;
  const auto client = make_client(a.address() + "," + b.address() + "," + c.address());
  place_order(client, database, {{1, 2}, {5, 1}, {7, 1}});
  a.stop();
  place_order(client, database, {{1, 3}, {2, 1}, {9, 4}});

  pqxx::work work(database);
  std::printf("%d left\n", stock_of(work, 1));
}

// Prints:
// 5 left
