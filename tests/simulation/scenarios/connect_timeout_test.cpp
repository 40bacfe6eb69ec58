// New connections time out while the open ones still work.
#include "scenario.hpp"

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

TEST_P(ConnectTimeout, OfTheRestartWatchLeavesTheHolderItsConnection) {
  mcl::Lock lock(client, "key");
  lock.lock();
  sim::sleep(10s);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_P(ConnectTimeout, OfAnIdleClientFailsOnlyOneCall) {
  EXPECT_FALSE(can_lock("key", {.renew = true}));
  EXPECT_TRUE(can_lock("key", {.renew = true}));
}

TEST_P(ConnectTimeout, AtAHungServerIsNotRetried) {
  server.pause();
  EXPECT_LT(sim::time_of([&] { EXPECT_FALSE(can_lock("key", {.renew = true})); }), 1100ms);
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

INSTANTIATE_TEST_SUITE_P(BestEffort, ConnectTimeout, testing::Bool());

}  // namespace
}  // namespace connect_timeout_test
