// A service written for the library at e2fcf34, with what the ones beside it do not use. It is
// never edited to fit a change of the library. MEMCACHEDLOCK_SERVERS names three servers.
#include <cstdlib>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>
#include <shared_mutex>
#include <stdexcept>
#include <string>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

const ClientOptions patient{.connect_timeout = 20s, .operation_timeout = 20s, .restart_window = 0s};

struct Conflict {};

std::string key_of(int page) { return "page/" + std::to_string(page); }
int twice(int page) { return 2 * page; }

void wrap_with_options() {
  CHECK(with_lock(key_of, twice, {.renew = true})(1) == 2);
  CHECK(with_rlock(key_of, twice, {.max_wait = 20s})(2) == 4);
  CHECK(with_zlock<Conflict>(key_of, twice, {.max_attempts = 1})(3) == 6);
}

void stop_waits(const MemcachedClient& client) {
  Lock held(client, key_of(4));
  held.lock();
  std::jthread([&](const std::stop_token& stop) {
    Lock lock(client, key_of(4));
    LockSet set(client, {key_of(4), key_of(5)});
    ZLock<Conflict> zlock(client, key_of(4));
    const auto end = std::chrono::steady_clock::now() + 20s;
    CHECK(throws<Cancelled>([&] { return lock.try_lock_for(20s, stop); }));
    CHECK(throws<Cancelled>([&] { return lock.try_lock_shared_until(end, stop); }));
    CHECK(throws<Cancelled>([&] { return set.try_lock_until(end, stop); }));
    CHECK(throws<Cancelled>([&] { zlock.run([] {}, stop); }));
    CHECK(throws<Cancelled>([&] { with_lock(client, key_of, twice).with_stop(stop)(4); }));
  }).request_stop();
}

void share_a_set(const MemcachedClient& client) {
  LockSet first(client, {"a", "b"});
  LockSet second(client, {"b", "c"});
  const std::shared_lock reader(first);
  CHECK(second.try_lock_shared_for(20s));
  second.unlock_shared();
  CHECK(!second.try_lock());
}

void describe_a_holder(const MemcachedClient& client) {
  Lock lock(client, "noted", {.note = "10.0.0.1:80 (blue)"});
  Lock scoped(client, "noted", {.scope = "shop"});
  lock.lock();
  scoped.lock();
  CHECK(inspect(client, "noted")->holders.at(0).note == "10.0.0.1:80 (blue)");
  CHECK(lock.lease().key_space() != scoped.lease().key_space());

  Lock mine(client, "mine");
  mine.lock();
  std::thread([&] {
    CHECK(!mine.try_lock() && mine.fencing_token() == FencingToken::refused());
  }).join();
}

void watch_workers(const MemcachedClient& client) {
  const auto work = [](const std::stop_token& stop) {
    while (!stop.stop_requested()) std::this_thread::sleep_for(2ms);
  };
  const LockedWorker leader(client, "leader", work, {.note = "first"});
  CHECK(eventually([&] { return leader.status().state == WorkerState::leading; }));
  const LockedWorker follower(client, "leader", work);
  CHECK(follower.status().state == WorkerState::waiting);
  CHECK(inspect(client, "leader")->holders.at(0).note == "first");

  const LockedWorker broken(client, "broken",
                            [](const Lease&) { throw std::runtime_error("disk full"); },
                            {.pause = 1min});
  CHECK(eventually([&] { return broken.status().state == WorkerState::failing; }));
  const WorkerStatus status = broken.status();
  CHECK(status.failures == 1 && status.last_error.find("disk full") != std::string::npos);
}

void test_without_memcached() {
  testing::Server server;
  const MemcachedClient client(server.address(), patient);
  Lock lock(client, "key", {.restart_guard = RestartGuard::off});
  lock.lock();
  server.pause();
  const MemcachedClient hasty(server.address(), {.operation_timeout = 50ms});
  CHECK(throws<Unavailable>([&] { return inspect(hasty, "key"); }));
  server.resume();
  CHECK(server.take_away("key") && lock.release() == Release::lost);
  server.stop();
  CHECK(throws<Unavailable>([&] { lock.lock(); }));
  server.restart();
  CHECK(eventually([&] { return !throws<Unavailable>([&] { lock.lock(); }); }));
}

void read_tls_options() {
  CHECK(!tls_from_environment());
  setenv("MEMCACHEDLOCK_TLS_NAME", "locks", 1);
  CHECK(tls_from_environment() == TlsOptions{.server_name = "locks"});
  unsetenv("MEMCACHEDLOCK_TLS_NAME");
}

}  // namespace

int main() {
  read_tls_options();
  ClientOptions options = patient;
  options.tls = TlsOptions{};  // does not apply to Unix sockets
  const MemcachedClient client(servers_from_environment(), options);
  stop_waits(client);
  share_a_set(client);
  describe_a_holder(client);
  watch_workers(client);
  wrap_with_options();
  test_without_memcached();
  std::puts("as at e2fcf34");
}
