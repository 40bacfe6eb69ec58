// A strict level inside a ZLock of the same key keeps its own restart guard.
#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace inner_guard_test {
namespace {

/// The parameter is the outer `timeout`: a lease that grows, and one that does not.
class InnerGuard : public testing::TestWithParam<int> {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address(), {.observer = std::make_shared<Recorder>()});
  }
  void write(const mcl::MemcachedClient& through, sim::Time length) {
    const auto strict = mcl::with_rlock(through, "key", [&] {
      EXPECT_EQ(++inside, 1);
      sim::sleep(length);
      --inside;
    });
    mcl::with_zlock<Conflict>(
        through, "key", [&] { strict(); }, GetParam() * 1ms)();
  }
  void lose_memory() { sim::chance(0.5) ? server.restart() : (void)server.ask("flush_all"); }

  sim::Server server;
  const mcl::MemcachedClient client = new_client();
  int inside = 0;
};
INSTANTIATE_TEST_SUITE_P(Timeouts, InnerGuard, testing::Values(30'000, 500));

TEST_P(InnerGuard, RestoresItsEntryBeforeANestedNewcomer) {
  const sim::Process holder([&] { EXPECT_NO_THROW(write(new_client(), 8s)); });
  sim::sleep(sim::between(1s, 3s));
  const bool is_flush = sim::chance(0.5);
  is_flush ? (void)server.ask("flush_all") : server.restart();
  sim::sleep(sim::between(is_flush ? 1ms : 150ms, 2s));
  write(client, 100ms);
}

TEST_P(InnerGuard, WaitsForASuspendedHolder) {
  write(client, 1ms);
  sim::sleep(2s);
  lose_memory();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { write(client, 1ms); }), 30s, 32s));
}

TEST_P(InnerGuard, PausesWithAVisibleLeaseAndKeepsItsToken) {
  server.restart();
  mcl::ZLock<Conflict> outer(client, "key", {.timeout = GetParam() * 1ms});
  outer.lock();
  mcl::RLock inner(client, "key");
  EXPECT_TRUE(
      sim::is_within(sim::time_of([&] { EXPECT_TRUE(inner.try_lock()); }), 1'400ms, 1'600ms));
  EXPECT_EQ(inner.fencing_token(), outer.fencing_token());
  EXPECT_NE(server.get("memcachedlock:^granted"), "");
}

TEST_P(InnerGuard, KeepsAVisibleLeaseForTheWholeGuard) {
  write(client, 1ms);
  sim::sleep(2s);
  lose_memory();
  mcl::ZLock<Conflict> outer(client, "key", {.timeout = GetParam() * 1ms});
  outer.lock();
  EXPECT_GT(sim::time_of(mcl::with_rlock(
                client, "key", [] {}, 1s)),
            29s);
  EXPECT_TRUE(outer.owns_lock());
}

TEST_P(InnerGuard, LeavesTheOuterCallItsLockAtANewServer) {
  server.restart();
  const auto outer = [&] {
    mcl::with_rlock(
        client, "key", [] {}, 1s)();
    EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
  };
  mcl::with_zlock<Conflict>(client, "key", outer, GetParam() * 1ms)();
}

TEST_P(InnerGuard, EntersNoLeaseThatTheServerHasLostUnnoticed) {
  mcl::ZLock<Conflict> outer(client, "key", {.timeout = GetParam() * 1ms});
  outer.lock();
  lose_memory();
  sim::sleep(350ms);
  mcl::RLock inner(client, "key", {.timeout = 50ms});
  EXPECT_THROW(inner.lock(), mcl::LeaseLost);
}

}  // namespace
}  // namespace inner_guard_test
