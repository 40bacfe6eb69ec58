// A service written for version 1.4.0: its request handler, and what that version has added. It is
// never edited to fit a change of the library. MEMCACHEDLOCK_SERVERS names three servers.
#define MEMCACHEDLOCK_NO_UNUSED_WARNINGS
#pragma GCC diagnostic error "-Wunused-variable"

#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <memory>
#include <string>
#include <vector>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

struct Conflict {};
using Order = std::unique_ptr<int>;

struct Shop {
  const int& save(const Order& /*order*/) {
    if (++runs < 10) throw Conflict();
    return runs;
  }
  int runs = 0;
};

void handle_a_request() {
  Shop shop;
  const LockedFunction<int(Order)> save = with_zlock<Conflict>(
      "orders", std::bind_front(&Shop::save, &shop), {.timeout = 500ms, .max_attempts = 10});
  CHECK(save(Order()) == 10);
}

void rely_on_an_inner_lock() {
  const auto lease_left = [](const Lease& lease) { return lease.remaining(); };
  CHECK(with_zlock<Conflict>("page", with_rlock("page", lease_left, 1h), 1min)() > 30min);
}

void repeat_a_key(const MemcachedClient& client) {
  const std::vector<std::string> keys(LockSet::max_keys + 1, "account");
  CHECK(LockSet(client, keys).keys().size() == 1);
  const Lock only_checks_its_key(client, "account");
}

void log_conflicts(ClientOptions options) {
  std::string last;
  options.observer = std::make_shared<WarningObserver>(
      nullptr, [&](WarningKind kind, std::string_view /*line*/) { last = to_string(kind); });
  const auto write = with_zlock<Conflict>(
      MemcachedClient(servers_from_environment(), options), "row",
      [](auto&& /*any*/) { throw Conflict(); }, 1h);
  CHECK(throws<Conflict>([&] { write(1); }) && last == "conflict_under_lock");
  CHECK(throws<Conflict>([&] { write(Order()); }) && last == "no_retry");
}

}  // namespace

int main() {
  ClientOptions options = options_from_environment();
  options.connect_timeout = options.operation_timeout = 20s;
  const MemcachedClient client(servers_from_environment(), options);
  set_default_client(client);
  handle_a_request();
  rely_on_an_inner_lock();
  repeat_a_key(client);
  log_conflicts(options);
}
