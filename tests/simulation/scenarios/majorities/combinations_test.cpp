// Sets, majorities and re-entry in combination.
#include <algorithm>
#include <atomic>
#include <map>
#include <vector>

#include "event_loop.hpp"
#include "support/message_of.hpp"
#include "three_servers.hpp"

namespace combinations_test {
namespace {

class Combination : public ThreeServers {
 protected:
  /// The seed decides whether a thread or an event loop acquires the lock.
  static void acquire(mcl::LockSet& lock) {
    if (sim::chance(0.5)) return lock.lock();
    EXPECT_TRUE(event_loop::acquire(lock).get());
  }
};

TEST_F(Combination, AWaitingSetDoesNotRestartTheMaxHoldOfAnOuterRLock) {
  for (const bool majority : {false, true}) {
    const sim::Process holder = hold_elsewhere("b", 15s, majority);
    const mcl::LockOptions options{
        .timeout = 4s, .renew = true, .max_hold = 20s, .majority = majority};
    mcl::RLock outer(client, "a", options);
    outer.lock();
    const sim::Time began = sim::now();
    const std::stop_token lost = outer.lost();
    mcl::LockSet inner(client, {"a", "b"}, options, mcl::LockType::rlock);
    inner.lock();
    EXPECT_EQ(inner.release(), mcl::Release::released);
    sim::await([&] { return lost.stop_requested(); });
    EXPECT_TRUE(sim::is_within(sim::now() - began, 18s, 20'010ms)) << majority;
  }
}

TEST_F(Combination, AnOwnerEntersAMajorityAgainFromAThreadAndFromALoop) {
  const mcl::LockOptions options{.owner = mcl::OwnerId::unique(), .majority = true};
  const sim::Process holder = hold_elsewhere("key", 2s, true);
  mcl::RLock on_loop(client, "key", options);
  mcl::RLock in_thread(client, "key", options);
  auto waiting = event_loop::acquire(on_loop);
  EXPECT_TRUE(in_thread.try_lock_for(3s));
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(waiting.get()); }), 0s, 100ms));
  EXPECT_EQ(on_loop.lease().fencing_tokens(), in_thread.lease().fencing_tokens());
  mcl::MajorityLock other(client, "key");
  EXPECT_EQ(in_thread.release(), mcl::Release::released);
  EXPECT_FALSE(other.try_lock());
  EXPECT_EQ(event_loop::release(on_loop).get(), mcl::Release::released);
  sim::sleep(5ms);  // the loop's unused entry leaves the queue in the background
  EXPECT_TRUE(other.try_lock());
}

// Fault: zones A and B can't reach each other's server. Promise: two processes of B that take turns
// do not keep a waiter of A out.
TEST_F(Combination, AMajorityWaiterIsNotPassedAgainAndAgainAcrossABrokenLink) {
  for (const sim::Server& of_a : servers) {
    for (const sim::Server& of_b : servers) {
      if (&of_a == &of_b) continue;
      const mcl::LockOptions options{.timeout = 3s, .renew = true};
      const std::string key = fmt::format("key{}/{}", of_a.port(), of_b.port());
      int turns = 0;
      std::atomic<bool> is_served = false;
      const auto take_turns = [&] {
        sim::partition(&sim::this_host(), &of_a.host());
        for (mcl::MajorityLock lock(new_client(), key, options); !is_served;) {
          const std::lock_guard held(lock);
          EXPECT_LE(++turns, 12);
          sim::sleep(1s);
        }
      };
      const sim::Process first(take_turns);
      const sim::Process second(take_turns);
      sim::await([&] { return turns >= 3; });
      const sim::Process waiter([&] {
        sim::partition(&sim::this_host(), &of_b.host());
        mcl::MajorityLock lock(new_client(), key, options);
        acquire(lock);
        is_served = true;
      });
    }
  }
}

TEST_F(Combination, SetsOfMajorityKeysInAnyOrderGoOnWithoutOneServer) {
  sim::Server& dead = sim::element_of(servers);
  const sim::Time dies_after = sim::between(1ms, 1s);
  std::map<std::string, int> holders;
  const auto take_turns = [&] {
    const mcl::MemcachedClient own = new_client();
    for (int turn = 0; turn < 6; ++turn) {
      std::vector<std::string> keys{"a", "b", "c", "d"};
      for (std::string& key : keys) std::swap(key, sim::element_of(keys));
      keys.resize(2 + sim::below(3));
      mcl::LockSet set(own, keys, {.renew = true, .majority = true});
      acquire(set);
      for (const std::string& key : keys) EXPECT_EQ(++holders[key], 1);
      sim::sleep(sim::between(1ms, 300ms));
      for (const std::string& key : keys) --holders[key];
    }
  };
  const sim::Time time = sim::time_of([&] {
    const std::array all{sim::Process(take_turns), sim::Process(take_turns),
                         sim::Process(take_turns)};
    sim::sleep(dies_after);
    sim::chance(0.5) ? dead.stop() : dead.power_off();
  });
  EXPECT_TRUE(sim::is_within(time, 0s, 25s));  // no lease has had to run out
}

TEST_F(Combination, AMajorityIsRefusedWithItsReason) {
  const auto expect_refusal = [&](mcl::LockOptions options, mcl::LockType type, const char* text) {
    options.majority = true;
    const auto expect = [&](const std::function<void()>& make) {
      const std::string message = message_of<mcl::InvalidOption>(make);
      EXPECT_NE(message.find(text), std::string::npos) << message;
    };
    expect([&] { (void)mcl::LockSet(client, {"a", "b"}, options, type); });
    if (type == mcl::LockType::zlock) return;
    expect([&] { (void)mcl::RLock(client, "a", options); });
    if (type == mcl::LockType::rlock) return;
    expect([&] { (void)mcl::Lock(client, "a", options); });
    expect([&] { (void)mcl::MajorityLock(client, "a", options); });
  };
  expect_refusal({.slots = 2}, mcl::LockType::lock,
                 "slots, because more clients than there are slots");
  expect_refusal({.owner = mcl::OwnerId::named("ann")}, mcl::LockType::rlock,
                 "OwnerId::named(), because its processes could not agree");
  expect_refusal({}, mcl::LockType::zlock, "a ZLock, because its store protects");
}

}  // namespace
}  // namespace combinations_test
