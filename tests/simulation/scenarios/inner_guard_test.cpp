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
  [[nodiscard]] static std::vector<std::string> both_keys() { return {"a", "b"}; }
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
  mcl::ZLock<Conflict> unrelated(client, "other");
  if (sim::chance(0.5)) unrelated.lock();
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

TEST_P(InnerGuard, ExtendsNoLeaseForALevelThatDoesNotWait) {
  write(client, 1ms);
  sim::sleep(2s);
  lose_memory();
  mcl::ZLock<Conflict> outer(client, "key", {.timeout = GetParam() * 1ms});
  outer.lock();
  sim::sleep(100ms);
  const auto before = outer.remaining();
  EXPECT_FALSE(mcl::RLock(client, "key").try_lock());
  EXPECT_TRUE(outer.owns_lock());
  EXPECT_LE(outer.remaining(), before);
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

TEST_P(InnerGuard, CostsAnOuterSetNoneOfItsKeys) {
  const auto owner = sim::chance(0.5) ? mcl::OwnerId::this_thread() : mcl::OwnerId::unique();
  const auto work = [] {};
  const auto strict = [&] {
    mcl::with_rlock(client, "a", work, {.owner = owner})();
    mcl::with_rlock(client, "b", work, {.owner = owner})();
  };
  const mcl::ZLockOptions options{.timeout = GetParam() * 1ms, .owner = owner};
  const auto outer = mcl::with_zlock<Conflict>(client, both_keys, strict, options);
  server.restart();
  EXPECT_NO_THROW(outer());  // waits for the pause
  sim::sleep(2s);
  lose_memory();
  EXPECT_NO_THROW(outer());  // waits for the guard
}

TEST_P(InnerGuard, WaitsAgainAfterAFlushDuringItsWait) {
  server.restart();
  const std::jthread flusher([&] {
    sim::sleep(sim::between(100ms, 1'400ms));
    (void)server.ask("flush_all");
  });
  EXPECT_NO_THROW(write(client, 1ms));
}

TEST_P(InnerGuard, BreaksNoLockOrder) {
  write(client, 1ms);
  (void)server.ask("flush_all");
  const auto request = [&] {
    const mcl::MemcachedClient own = new_client();
    const auto strict = mcl::with_rlock(own, "a", [] {});
    mcl::with_zlock<Conflict>(
        own, both_keys, [&] { strict(); }, GetParam() * 1ms)();
  };
  const sim::Process first(request);
  sim::sleep(300ms);
  EXPECT_LT(sim::time_of([&] { sim::Process(request).join(); }), 3s);
  first.join();
}

TEST_P(InnerGuard, OfAStrictZLockOutlastsTheLossOfTheOuterLease) {
  write(client, 1ms);
  sim::sleep(2s);
  const mcl::ZLockOptions guarded{.on_unavailable = mcl::OnUnavailable::fail,
                                  .restart_guard = mcl::RestartGuard::known};
  const auto strict = mcl::with_zlock<Conflict>(
      client, "key", [](const mcl::Lease& lease) { EXPECT_TRUE(lease.owns_lock()); }, guarded);
  const auto outer = [&] {
    (void)server.ask("flush_all");
    EXPECT_GT(sim::time_of(strict), 29s);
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
