// LockOptions::at_least, the minimum lock time: when it begins, and when the key is free again.
#include <vector>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"

namespace at_least_test {
namespace {

class AtLeast : public testing::Test {
 protected:
  /// The times of the tests count from the end of the first contact.
  AtLeast() {
    warm_up(mcl::MemcachedClient(server.address()));
    began = sim::now();
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
  sim::Time began;
};

TEST_F(AtLeast, AReleaseThatComesEarlierKeepsTheKey) {
  mcl::Lock lock(client, "key", {.at_least = 10s});
  lock.lock();
  const auto since = sim::now();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_FALSE(lock.try_lock());
  const auto status = mcl::inspect(client, "key");
  ASSERT_TRUE(status);
  EXPECT_TRUE(status->reserved);
  mcl::Lock other(client, "key");
  other.lock();
  EXPECT_TRUE(sim::is_within(sim::now() - since, 10s - 1ms, 10s + 10ms));
  EXPECT_EQ(recorder->count(mcl::EventKind::released), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

TEST_F(AtLeast, AReleaseThatComesLaterFreesIt) {
  mcl::Lock lock(client, "key", {.at_least = 10s});
  lock.lock();
  sim::sleep(10s);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

// Promise: the key stays locked for that time although its process has ended. So a short job that
// two hosts start does not run twice, even if their clocks differ.
TEST_F(AtLeast, TheServerFreesItWhereTheProcessHasEnded) {
  for (const bool killed : {false, true}) {
    const std::string key = killed ? "killed" : "ended";
    const auto since = sim::now();
    sim::Process([&] {
      lock_once(mcl::Lock(mcl::MemcachedClient(server.address()), key, {.at_least = 10s}));
      if (killed) sim::this_process::kill();
    }).join();
    EXPECT_FALSE(mcl::Lock(client, key).try_lock());
    lock_once(mcl::Lock(client, key));
    EXPECT_TRUE(sim::is_within(sim::now() - since, 10s, 14'300ms));
  }
}

TEST_F(AtLeast, AWaiterInTheQueueIsGrantedAtItsEnd) {
  mcl::Lock lock(client, "key", {.at_least = 10s});
  lock.lock();
  std::jthread waiting([&] {
    mcl::RLock next(client, "key", {.owner = mcl::OwnerId::unique()});
    next.lock();
    EXPECT_TRUE(sim::is_within(sim::now() - began, 10s, 10s + 10ms));
  });
  std::jthread behind([&] {
    mcl::Lock next(client, "key");
    next.lock();
    EXPECT_TRUE(sim::is_within(sim::now() - began, 10s, 10s + 10ms));
    EXPECT_EQ(next.release(), mcl::Release::released);
  });
  sim::await([&] { return recorder->count(mcl::EventKind::contended) == 2; });
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_F(AtLeast, AReleaseThatIsNotAnsweredLeavesItToItsLease) {
  mcl::Lock lock(client, "key", {.at_least = 30s});
  lock.lock();
  server.pause();
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  server.resume();
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
  lock_once(mcl::Lock(client, "key"));
  EXPECT_TRUE(sim::is_within(sim::now() - began, 30s, 34'300ms));
}

// Fault: the release does not arrive, and the lease is long. Promise: the key is free after the
// minimum lock time.
TEST_F(AtLeast, AReleaseThatDidNotArriveKeepsItNoLongerThanAsked) {
  mcl::Lock lock(client, "key", {.timeout = 10min, .at_least = 10s});
  lock.lock();
  server.pause();
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  server.resume();
  lock_once(mcl::Lock(client, "key"));
  EXPECT_TRUE(sim::is_within(sim::now() - began, 10s, 10s + 10ms));
}

// Fault: the minimum lock time ends before memcached answers the release. Promise: the lock counts
// as released.
TEST_F(AtLeast, AReleaseJustBeforeItsEndCounts) {
  FaultProxy proxy(server.port());
  mcl::Lock lock(mcl::MemcachedClient(proxy.address()), "key", {.renew = false, .at_least = 10s});
  lock.lock();
  sim::sleep(10s - sim::between(1ms, 90ms));
  proxy.arm({.fault = FaultProxy::Fault::delay_reply, .pause = 100ms});
  EXPECT_EQ(lock.release(), mcl::Release::released);
  proxy.heal();
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock_for(100ms));
}

TEST_F(AtLeast, ANotifiedWaiterKeepsTheMinimumLockTime) {
  mcl::Lock holder(client, "key");
  holder.lock();
  const sim::Process waiter([&] {
    const auto mine = mcl::MemcachedClient(server.address());
    mcl::Lock lock(mine, "key", {.timeout = 1h, .at_least = 1h});
    lock.lock();
    EXPECT_GT(lock.remaining(), 1h - 1s);
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  sim::sleep(100ms);
  holder.unlock();
  waiter.join();
  const auto status = mcl::inspect(client, "key");
  ASSERT_TRUE(status && status->reserved);
  EXPECT_TRUE(sim::is_within(*status->lease_left, 1h - 1s, 1h + 8s));
}

TEST_F(AtLeast, KeysThatMoveAreKeptToo) {
  const sim::Server second;
  const std::string both = server.address() + "," + second.address();
  EXPECT_TRUE(mcl::Lock(client, "first").try_lock());
  ASSERT_EQ(mcl::move_servers(client, both, {.part = mcl::MoveOptions::Part::begin}),
            mcl::Moved::begun);
  std::vector<std::string> keys;
  bool moves = false;
  for (int i = 0; i < 3 || !moves; ++i) {
    keys.push_back("k" + std::to_string(i));
    moves =
        moves || mcl::MemcachedClient(both).server_of(keys.back()).to_string() == second.address();
  }
  const mcl::LockOptions options{.at_least = 20s};
  mcl::LockSet set(client, keys, options);
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
  for (const std::string& key : keys) {
    EXPECT_FALSE(mcl::Lock(client, key).try_lock()) << key;
    mcl::Lock lock(client, key + "/alone", options);
    lock.lock();
    EXPECT_EQ(lock.release(), mcl::Release::released) << key;
  }
}

TEST_F(AtLeast, ALeaseThatWasLostIsNotKept) {
  const auto work = [&](const mcl::Lease& lease) {
    server.pause();
    sim::sleep(29'600ms);  // the loss is reported 500 ms before the end of the lease
    EXPECT_TRUE(lease.lost().stop_requested());
  };
  const auto run = mcl::with_lock(
      client, [] { return "key"; }, work, mcl::LockOptions{.renew = true, .at_least = 30s});
  EXPECT_THROW(run(), mcl::LeaseLost);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::released), 0);
  server.resume();
}

// Fault: a set holds its first key long before its last. Promise: the minimum lock time begins when
// the set has all keys.
TEST_F(AtLeast, CountsFromWhenASetHasAllOfItsKeys) {
  mcl::Lock other(client, "b");
  other.lock();
  std::jthread releases([&] {
    sim::sleep(12s);
    EXPECT_NE(server.get("memcachedlock:a"), "");
    other.unlock();
  });
  mcl::LockSet set(client, {"a", "b"}, {.at_least = 10s});
  set.lock();
  const auto since = sim::now();
  EXPECT_EQ(set.release(), mcl::Release::released);
  for (const char* key : {"a", "b"}) {
    mcl::Lock next(client, key);
    next.lock();
    EXPECT_TRUE(sim::is_within(sim::now() - since, 10s - 1ms, 10s + 10ms)) << key;
  }
}

// Promise: reentry does not start the minimum lock time again.
TEST_F(AtLeast, CountsFromTheFirstLevelOfASetThatIsEnteredAgain) {
  const mcl::LockOptions options{.at_least = 10s};
  mcl::LockSet outer(client, {"a", "b"}, options, mcl::LockType::rlock);
  outer.lock();
  sim::sleep(10s);
  {
    mcl::LockSet inner(client, {"a", "b"}, options, mcl::LockType::rlock);
    inner.lock();
  }
  EXPECT_EQ(outer.release(), mcl::Release::released);
  EXPECT_EQ(server.get("memcachedlock:a"), "");
}

}  // namespace
}  // namespace at_least_test
