// Only the first calls of a ZLock wait for a server that hangs, and its locks are soon back.
#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "three_servers.hpp"

namespace hanging_server_test {
namespace {

using SoftLock = mcl::ZLock<Conflict>;

class HangingServer : public ThreeServers {
 protected:
  HangingServer() { EXPECT_TRUE(runs_locked({bad, good})); }

  bool runs_locked(const std::vector<std::string>& keys, const mcl::ZLockOptions& options = {}) {
    return mcl::with_zlock<Conflict>(
        client, keys, [](const mcl::Lease& lease) { return lease.remaining() > 0ms; }, options)();
  }
  void pay_the_first_timeout() {
    EXPECT_TRUE(
        sim::is_within(sim::time_of([&] { EXPECT_FALSE(runs_locked({bad})); }), 1s, 1'100ms));
  }
  static testing::AssertionResult is_quick(const std::function<void()>& call) {
    return sim::is_within(sim::time_of(call), 0s, 20ms);
  }

  const std::string bad = key_at(servers[0]);
  const std::string good = key_at(servers[1]);
};

TEST_F(HangingServer, IsSkippedByLaterCallsHoweverRare) {
  sim::chance(0.5) ? servers[0].pause() : servers[0].power_off();
  pay_the_first_timeout();
  for (sim::Time pause = 1ms; pause < 3min; pause *= 2) {
    EXPECT_TRUE(is_quick([&] {
      EXPECT_FALSE(runs_locked({bad}));
      EXPECT_FALSE(runs_locked({bad, good}));
      EXPECT_TRUE(runs_locked({good}));
    }));
    sim::sleep(pause);
  }
}

TEST_F(HangingServer, IsUsedAgainAsSoonAsItAnswers) {
  servers[0].pause();
  pay_the_first_timeout();
  sim::sleep(sim::between(1ms, 20s));
  servers[0].resume();
  sim::sleep(50ms);
  EXPECT_TRUE(is_quick([&] { EXPECT_TRUE(runs_locked({bad})); }));
}

TEST_F(HangingServer, IsSkippedByHoldersWhoseKeysAreFreeAfterwards) {
  SoftLock released(client, key_at(servers[0], "a"), {.timeout = 3s, .renew = true});
  SoftLock reserved(client, key_at(servers[0], "b"), {.timeout = 3s, .renew = true});
  SoftLock resumed(client, key_at(servers[0], "c"), {.reservation = 2s});
  for (SoftLock* lock : {&released, &reserved, &resumed}) lock->lock();
  resumed.reserve();
  servers[0].pause(1'500ms);
  pay_the_first_timeout();
  sim::sleep(100ms);
  EXPECT_TRUE(is_quick([&] {
    EXPECT_THROW((void)released.extend(), mcl::Unavailable);
    EXPECT_EQ(released.release(), mcl::Release::unavailable);
    reserved.reserve();
    resumed.lock();
  }));
  sim::sleep(1s);
  for (const SoftLock* lock : {&released, &reserved, &resumed})
    EXPECT_TRUE(mcl::Lock(client, lock->key()).try_lock()) << lock->key();
}

TEST_F(HangingServer, IsSkippedOnAnEventLoop) {
  SoftLock held(client, key_at(servers[0], "a"));
  ASSERT_TRUE(event_loop::acquire(held).get());
  servers[0].pause();
  EXPECT_THROW(event_loop::extend(held).get(), mcl::Unavailable);
  EXPECT_TRUE(is_quick([&] {
    EXPECT_THROW(event_loop::extend(held).get(), mcl::Unavailable);
    EXPECT_EQ(event_loop::release(held).get(), mcl::Release::unavailable);
    EXPECT_TRUE(event_loop::acquire(held).get());
    EXPECT_FALSE(held.owns_lock());
  }));
}

TEST_F(HangingServer, IsSkippedWhenAllServersMustRecordALongerLease) {
  servers[0].pause();
  EXPECT_FALSE(runs_locked({good}, {.timeout = 1h}));
  EXPECT_TRUE(is_quick([&] { EXPECT_FALSE(runs_locked({good}, {.timeout = 1h})); }));
  servers[0].resume();
  sim::sleep(50ms);
  EXPECT_TRUE(runs_locked({good}, {.timeout = 1h}));
}

TEST_F(HangingServer, CostsEachOfManyThreadsOneTimeout) {
  const sim::Time end = sim::now() + 4s;
  std::vector<std::jthread> threads;
  for (int at = 0; at < 24; ++at) {
    threads.emplace_back([&, key = key_at(servers[0], std::to_string(at % 12))] {
      const auto write = mcl::with_zlock<Conflict>(client, key, [] { sim::sleep(20ms); });
      while (sim::now() < end) EXPECT_TRUE(sim::is_within(sim::time_of(write), 20ms, 1'200ms));
    });
  }
  sim::sleep(sim::between(500ms, 600ms));
  servers[0].pause();
}

TEST_F(HangingServer, IsAskedByASetThatIsDestroyedAfterATimeout) {
  const std::vector keys{key_at(servers[0], "a"), key_at(servers[0], "b")};
  sim::Process([&] {
    {
      const mcl::MemcachedClient own = new_client();
      mcl::LockSet set(own, keys);
      set.lock();
      sim::sleep(10ms);
      servers[0].pause(1'700ms);
      EXPECT_THROW((void)set.extend(), mcl::Unavailable);
    }
    sim::this_process::kill();
  }).join();
  sim::sleep(1s);
  EXPECT_TRUE(mcl::LockSet(client, keys).try_lock());
}

TEST_F(HangingServer, KeepsNoKeyOfSetsThatAreDestroyedDuringAShortStallBeforeAnExit) {
  const sim::Time stall = sim::between(2'500ms, 6'500ms);
  std::vector<std::string> keys;
  sim::Process([&] {
    const mcl::MemcachedClient own = new_client();
    std::vector<mcl::LockSet> sets;
    for (int index = 0; index < 8; ++index) {
      const std::string name = std::to_string(index);
      const std::vector pair{key_at(servers[0], name + "a"), key_at(servers[0], name + "b")};
      sets.emplace_back(own, pair).lock();
      keys.insert(keys.end(), pair.begin(), pair.end());
    }
    sim::sleep(400ms);
    servers[0].pause(stall);
  }).join();
  sim::sleep(stall);
  EXPECT_TRUE(mcl::LockSet(client, keys).try_lock());
}

TEST_F(HangingServer, IsStillAskedByOtherLocks) {
  servers[0].pause(1'500ms);
  pay_the_first_timeout();
  const std::jthread strict(
      [&] { EXPECT_TRUE(runs_locked({bad}, {.on_unavailable = mcl::OnUnavailable::fail})); });
  mcl::Lock plain(client, bad, {.on_unavailable = mcl::OnUnavailable::proceed});
  plain.lock();
  EXPECT_TRUE(plain.owns_lock());
}

}  // namespace
}  // namespace hanging_server_test
