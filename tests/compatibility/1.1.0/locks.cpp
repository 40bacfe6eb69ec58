// A service written for version 1.1.0, with what the ones beside it do not use. It is never edited
// to fit a change of the library. MEMCACHEDLOCK_SERVERS names three servers.
#include <atomic>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>
#include <string>
#include <vector>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

struct Conflict {};

struct Warnings : Observer {
  void on_event(const Event& event) override { count += event.kind == EventKind::warning ? 1 : 0; }
  std::atomic<int> count = 0;
};

void wrap_with_fixed_keys(const MemcachedClient& client) {
  const auto is_held = with_lock("fixed", [&] { return inspect(client, "fixed").has_value(); });
  set_default_client(client);
  CHECK(is_held());
  int runs = 0;
  with_zlock<Conflict>(std::vector<std::string>{"a", "b", "c", "d"}, [&] {
    if (++runs == 1) throw Conflict();
  })();
  CHECK(runs == 2);
  set_default_client(std::nullopt);
}

void keep_beyond_the_lease(const MemcachedClient& client) {
  Lock daily(client, "daily", {.at_least = 23h});
  daily.lock();
  CHECK(daily.release() == Release::released);
  CHECK(inspect(client, "daily")->lease_left > 22h);
}

void lead(const MemcachedClient& client) {
  const LockedWorker worker(client, "leader", [](const std::stop_token& stop) {
    while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);
  });
  CHECK(eventually([&] { return worker.is_leader(); }));
  const auto [state, last_error, failures, restart_guard_left] = worker.status();
  CHECK(state == WorkerState::leading && failures == 0 && restart_guard_left == 0s);
}

void wait_through_a_restart(const ClientOptions& options) {
  testing::Server server;
  Lock lock(MemcachedClient(server.address(), options), "key",
            {.on_unavailable = OnUnavailable::retry, .restart_guard = RestartGuard::pause});
  lock.lock();
  CHECK(lock.release() == Release::released);
  server.stop();
  CHECK(throws<Unavailable>([&] { return lock.try_lock_for(50ms); }));
  const std::jthread restarter([&] { server.restart(); });
  CHECK(lock.try_lock_for(20s));
}

}  // namespace

int main() {
  const auto warnings = std::make_shared<Warnings>();
  ClientOptions options = options_from_environment();
  options.connect_timeout = options.operation_timeout = 20s;
  options.prefix = "shop:";
  options.observer = warnings;
  const MemcachedClient client(servers_from_environment(), options);
  wrap_with_fixed_keys(client);
  keep_beyond_the_lease(client);
  lead(client);
  CHECK(warnings->count == 0);
  const Lock not_renewed(client, "key", {.max_hold = 1h});
  CHECK(warnings->count == 1);
  wait_through_a_restart(options);
}
