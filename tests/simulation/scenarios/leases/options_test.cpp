// Which options count for a lease: none that its lock ignores, and some of inner levels.
#include "scenario.hpp"

namespace options_test {
namespace {

class LeaseOptions : public testing::Test {
 protected:
  void begin_move_to(const sim::Server& next) const {
    (void)mcl::move_servers(client, next.address(), {.part = mcl::MoveOptions::Part::begin});
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(LeaseOptions, APlainLockGetsNoOwnerInAMove) {
  const sim::Server next;
  const mcl::LockOptions options{.renew = true, .owner = mcl::OwnerId::named("ann")};
  mcl::Lock lock(client, "key", options);
  lock.lock();
  (void)mcl::move_servers(client, next.address());
  sim::Process([&] {
    EXPECT_FALSE(mcl::RLock(mcl::MemcachedClient(next.address()), "key", options).try_lock());
  }).join();
  EXPECT_TRUE(lock.owns_lock());
}

TEST_F(LeaseOptions, TheOwnerOfAPlainLockForbidsNothing) {
  const mcl::LockOptions options{.owner = mcl::OwnerId::named("ann"), .at_least = 10s};
  EXPECT_TRUE(mcl::Lock(client, "key", options).try_lock());
  EXPECT_FALSE(mcl::RLock(client, "key", {.owner = options.owner}).try_lock());
}

TEST_F(LeaseOptions, AnExtensionKeepsTheMaxHoldOfAnInnerLevel) {
  mcl::RLock outer(client, "key", {.renew = false});
  mcl::RLock inner(client, "key", {.renew = true, .max_hold = 60s});
  outer.lock();
  inner.lock();
  sim::sleep(20s);
  EXPECT_TRUE((sim::chance(0.5) ? inner : outer).extend());
  sim::sleep(59s);
  EXPECT_TRUE(inner.owns_lock());
  sim::sleep(2s);
  EXPECT_FALSE(inner.owns_lock());
}

TEST_F(LeaseOptions, MaxHoldWithoutRenewEndsNoInnerLevel) {
  mcl::RLock outer(client, "key", {.renew = false, .max_hold = 60s});
  mcl::RLock inner(client, "key", {.renew = true});
  outer.lock();
  inner.lock();
  EXPECT_TRUE(inner.extend());
  sim::sleep(2min);
  EXPECT_TRUE(inner.owns_lock());
}

TEST_F(LeaseOptions, ALongerLeaseOutlastsAMove) {
  const sim::Server next;
  mcl::RLock outer(client, "key");
  mcl::RLock inner(client, "key", {.timeout = 5min});
  outer.lock();
  inner.lock();
  EXPECT_TRUE(inner.extend());
  begin_move_to(next);
  EXPECT_TRUE(outer.extend());
  EXPECT_GT(inner.remaining(), 299s);
}

TEST_F(LeaseOptions, ARenewalDuringAMoveKeepsALongerLease) {
  const sim::Server next;
  mcl::RLock outer(client, "key", {.timeout = 3s, .renew = true});
  mcl::RLock inner(client, "key", {.timeout = 60s, .renew = false});
  outer.lock();
  inner.lock();
  EXPECT_TRUE(inner.extend());
  begin_move_to(next);
  for (const sim::Time end = sim::now() + 25s; sim::now() < end; sim::sleep(100ms))
    ASSERT_GT(inner.remaining(), 35s);
  EXPECT_NE(next.get("memcachedlock:key"), "");
  // A later server list change must wait for this lease too.
  const std::string metadata = next.get("memcachedlock:^server");
  EXPECT_NE(metadata.find(" 60000"), std::string::npos) << metadata;
}

TEST_F(LeaseOptions, AFailedReleaseIsRetriedThroughoutALongerLease) {
  mcl::RLock outer(client, "key", {.timeout = 3s, .renew = false});
  mcl::RLock inner(client, "key", {.timeout = 5min, .renew = false});
  outer.lock();
  inner.lock();
  EXPECT_TRUE(inner.extend());
  inner.unlock();
  server.lets_pass = [end = sim::now() + 1min](const sim::Host&) { return sim::now() >= end; };
  EXPECT_EQ(outer.release(), mcl::Release::unavailable);
  sim::sleep(65s);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_F(LeaseOptions, NoRestartGuardKeepsAHolderFromItsSecondHome) {
  const auto guard = sim::one_of({mcl::RestartGuard::known, mcl::RestartGuard::strict});
  mcl::Lock lock(client, "key", {.restart_guard = guard});
  lock.lock();
  const sim::Server next({.is_new = true});
  begin_move_to(next);
  EXPECT_TRUE(lock.extend());
  EXPECT_NE(next.get("memcachedlock:key"), "");
}

}  // namespace
}  // namespace options_test
