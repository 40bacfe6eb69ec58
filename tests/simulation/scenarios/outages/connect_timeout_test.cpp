// New connections time out while the open ones still work.
#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace connect_timeout_test {
namespace {

/// The parameter is `best_effort`. The client has one open connection.
class ConnectTimeout : public testing::TestWithParam<bool> {
 protected:
  ConnectTimeout() {
    EXPECT_TRUE(can_lock("first"));
    server.host().drops_syns = true;
  }
  [[nodiscard]] bool can_lock(const std::string& key, const mcl::LockOptions& options = {}) const
      try {
    return mcl::with_lock(
        client, key, [] { return true; }, options)();
  } catch (const mcl::Unavailable&) {
    return false;
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address(), {.best_effort = GetParam()}};
};

TEST_P(ConnectTimeout, IsRetriedOnAnOpenConnection) {
  int failures = 0;
  std::vector<std::jthread> threads;
  for (const char* const key : {"a", "b", "c"}) {
    threads.emplace_back([&, key, end = sim::now() + 1900ms] {
      for (; sim::now() < end; sim::sleep(1ms)) failures += can_lock(key) ? 0 : 1;
    });
  }
  threads.clear();
  EXPECT_EQ(failures, 0);
}

TEST_P(ConnectTimeout, IsRetriedOnAConnectionThatHasBeenIdleSinceTheBurst) {
  server.host().lag = 20ms;
  std::vector<std::jthread> threads;
  for (const char* const key : {"a", "b"})
    threads.emplace_back([this, key] { EXPECT_TRUE(can_lock(key)); });
}

TEST_P(ConnectTimeout, IsRetriedJustAfterTheRetryOfAnotherThread) {
  server.host().lag = 100ms;
  // The first call occupies the open connection, so the next two connect. The last one shows that
  // the server still responds.
  std::vector<std::jthread> threads;
  for (const auto start : {0ms, 10ms, 190ms, 700ms}) {
    threads.emplace_back([this, start] {
      sim::sleep(start);
      EXPECT_TRUE(can_lock(std::to_string(start.count()),
                           {.renew = false, .restart_guard = mcl::RestartGuard::off}));
    });
  }
}

TEST_P(ConnectTimeout, OfTheRestartWatchLeavesTheHolderItsConnection) {
  mcl::Lock lock(client, "key", {.renew = false});
  lock.lock();
  sim::sleep(10s);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_P(ConnectTimeout, OfAnIdleClientFailsOnlyOneCall) {
  // A short lease opens the connection for its renewals in advance.
  EXPECT_FALSE(can_lock("key", {.timeout = 2s}));
  EXPECT_TRUE(can_lock("key", {.timeout = 2s}));
}

TEST_P(ConnectTimeout, OfTheFirstRenewalLeavesTheHolderItsLock) {
  EXPECT_NO_THROW(mcl::with_lock(client, "key", [] { sim::sleep(2min); })());
}

TEST_P(ConnectTimeout, AtAHungServerIsNotRetried) {
  server.pause();
  EXPECT_LT(sim::time_of([&] { EXPECT_FALSE(can_lock("key", {.renew = true})); }), 1100ms);
}

TEST_P(ConnectTimeout, IsNotRetriedIfTheOpenConnectionHasHungSinceAnEarlyResponse) {
  server.host().lag = 20ms;
  const std::jthread busy([this] {
    while (can_lock("busy", {.renew = false, .restart_guard = mcl::RestartGuard::off})) continue;
  });
  const std::jthread hang([this] {
    sim::sleep(300ms);
    server.pause();
  });
  sim::sleep(10ms);
  EXPECT_LT(sim::time_of([&] { EXPECT_FALSE(can_lock("key")); }), 1100ms);
}

TEST_P(ConnectTimeout, DoesNotMakeAFailOpenLockWaitForAConnection) {
  struct Conflict {};
  const auto write = mcl::with_zlock<Conflict>(client, "key", [] {}, {.renew = true});
  sim::sleep(100ms);
  server.pause(5s);
  write();
  sim::sleep(200ms);
  EXPECT_LT(sim::time_of(write), 10ms);
}

TEST_P(ConnectTimeout, OfOtherThreadsDoesNotDelayAnEventLoop) {
  for (const auto timeout : {1000ms, 5ms}) {
    const mcl::MemcachedClient shared(server.address(),
                                      {.operation_timeout = timeout, .best_effort = GetParam()});
    server.host().drops_syns = false;
    lock_once(mcl::Lock(shared, "first"));
    server.host().drops_syns = true;
    // One thread gets the open connection, and the other two hang while they connect.
    std::vector<std::jthread> threads;
    for (const char* const key : {"a", "b", "c"})
      threads.emplace_back([&shared, key] { lock_once(mcl::Lock(shared, key)); });
    sim::sleep(100ms);

    mcl::Lock lock(shared, "key");
    EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(event_loop::acquire(lock).get()); }),
              std::min(2 * timeout, 50ms));
    sim::sleep(600ms);  // A recent response lets the other threads retry on the open connection.
    EXPECT_EQ(event_loop::release(lock).get(), mcl::Release::released);
  }
}

INSTANTIATE_TEST_SUITE_P(BestEffort, ConnectTimeout, testing::Bool());

void expect_pool_to_grow(const mcl::MemcachedClient& client) {
  sim::this_host().most_connections = 0;
  std::vector<std::jthread> threads;
  for (const char* const key : {"a", "b", "c", "d", "e", "f", "g", "h"})
    threads.emplace_back([&client, key] { EXPECT_NO_THROW(lock_once(mcl::Lock(client, key))); });
  sim::sleep(100ms);
  EXPECT_GE(sim::this_host().most_connections, 8U);
}

TEST(ShortenedTimeout, OfABackgroundRequestDoesNotStopThePoolFromGrowing) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address(),
                                    {.connect_timeout = 5s, .operation_timeout = 5s});
  mcl::Lock held(client, "held", {.timeout = 60s});
  held.lock();
  server.host().lag = 1200ms;  // The restart watch waits only 1 s for a response.
  sim::sleep(2500ms);
  expect_pool_to_grow(client);
}

TEST(ShortenedTimeout, AfterASlowConnectDoesNotStopThePoolFromGrowing) {
  // The threads must arrive just after a probe of the restart watch has failed.
  for (int extensions = 2; extensions < 6; ++extensions) {
    sim::Server server;
    const sim::Process process([&] {
      const mcl::MemcachedClient client(server.address(),
                                        {.connect_timeout = 2s, .operation_timeout = 5s});
      mcl::Lock held(client, "held", {.timeout = 60s});
      held.lock();
      server.host().lag = 1100ms;  // A connect and the probe's wait add up to more than 2 s.
      for (int count = 0; count < extensions; ++count) EXPECT_TRUE(held.extend());
      expect_pool_to_grow(client);
    });
  }
}

TEST(ConnectionPool, ShrinksToOneConnectionAfterABurst) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address());
  const auto connections_opened_by = [&](int threads) {
    const long before = server.counted({"total_connections"});
    server.pause(500ms);
    std::vector<std::jthread> readers;
    for (int count = 0; count < threads; ++count)
      readers.emplace_back([&] { EXPECT_FALSE(mcl::inspect(client, "key")); });
    readers.clear();
    return server.counted({"total_connections"}) - before;
  };
  EXPECT_EQ(connections_opened_by(8), 8);
  sim::sleep(29s);
  EXPECT_EQ(connections_opened_by(8), 0);
  sim::sleep(31s);
  EXPECT_EQ(connections_opened_by(1), 0);
  EXPECT_EQ(connections_opened_by(8), 7);
}

TEST(StalledServer, IsNotAskedWhetherItHasExited) {
  sim::Server server;
  sim::set_name("locks", {server.ip()});
  mcl::Lock lock(mcl::MemcachedClient("locks:" + std::to_string(server.port())), "key",
                 {.renew = false});
  lock.lock();
  sim::sleep(2s);
  const long before = server.counted({"total_connections"});
  server.pause(10s);
  sim::sleep(11s);
  EXPECT_LE(server.counted({"total_connections"}) - before, 11);
}

TEST(ShortConnectTimeout, LetsAHolderReclaimSoonAfterTheHostIsReachable) {
  sim::Server server;
  mcl::Lock lock(mcl::MemcachedClient(server.address(), {.connect_timeout = 100ms}), "key",
                 {.renew = false});
  lock.lock();
  for (const sim::Time outage : {3000ms, 3500ms}) {
    sim::sleep(2s);
    server.power_off();
    sim::sleep(outage);
    server.start();
    sim::sleep(250ms);
    EXPECT_NE(server.get("memcachedlock:key"), "");
  }
}

}  // namespace
}  // namespace connect_timeout_test
