// The operations behind the functions for Asio, while servers hang.
#include <deque>
#include <string>
#include <vector>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "three_servers.hpp"

namespace asio_test {
namespace {

using event_loop::acquire, event_loop::extend, event_loop::release;

class Asio : public testing::Test {
 protected:
  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

// Promise: an error with one key does not affect another key. While the server hangs, an owner can
// enter a lock again that it already holds.
TEST_F(Asio, AnErrorAffectsOnlyItsKey) {
  struct Conflict {};
  server.ask("set memcachedlock:bad 0 0 5\r\nhello");
  mcl::Lock bad(client, "bad");
  mcl::ZLock<Conflict> good(client, "good");
  auto refused = acquire(bad);
  EXPECT_TRUE(acquire(good).get());
  EXPECT_THROW(refused.get(), mcl::ServerError);
  EXPECT_TRUE(good.owns_lock());

  const mcl::LockOptions owner{.owner = mcl::OwnerId::unique()};
  mcl::RLock outer(client, "key", owner);
  outer.lock();
  mcl::RLock inner(client, "key", owner);
  mcl::Lock other(client, "other");
  server.pause();
  auto unanswered = acquire(other);
  EXPECT_TRUE(acquire(inner).get());
  EXPECT_THROW(unanswered.get(), mcl::Unavailable);
  EXPECT_TRUE(inner.owns_lock());
  server.resume();
}

// Fault: the server hangs, and many acquires share the failure of one. Promise: each error names
// its own key, and no other.
TEST_F(Asio, ASharedErrorNamesItsOwnKey) {
  std::deque<mcl::Lock> locks;
  std::deque<event_loop::Acquire> results;
  server.pause();
  for (int i = 0; i < 10; ++i) {
    results.push_back(acquire(locks.emplace_back(client, "key" + std::to_string(i))));
  }
  for (std::size_t i = 0; i < results.size(); ++i) {
    const std::string key = "key" + std::to_string(i);
    try {
      results[i].get();
      ADD_FAILURE() << key;
    } catch (const mcl::Unavailable& error) {
      const std::string text = error.what();
      EXPECT_EQ(error.key(), key);
      EXPECT_TRUE(text.ends_with("(key \"" + key + "\")")) << text;
      EXPECT_EQ(text.find("(key"), text.rfind("(key")) << text;
    }
  }
  EXPECT_TRUE(sim::is_within(sim::now(), 1s, 1'050ms));
}

// Fault: during a move a lock is extended at two servers, and the second one hangs. Promise: keys
// at the first server can be acquired.
TEST_F(Asio, AHungSecondServerDelaysNoOtherKeys) {
  sim::Server second;
  const std::string both = server.address() + "," + second.address();
  const auto key_at = [after = mcl::MemcachedClient(both)](const sim::Server& home) {
    std::string key = "k";
    while (after.server_of(key).to_string() != home.address()) key += 'k';
    return key;
  };
  lock_once(mcl::Lock(client, "key"));
  ASSERT_EQ(mcl::move_servers(client, both, {.part = mcl::MoveOptions::Part::begin}),
            mcl::Moved::begun);
  mcl::Lock held(client, key_at(second));
  held.lock();
  ASSERT_NE(second.get("memcachedlock:" + key_at(second)), "");
  second.pause();
  mcl::Lock other(client, key_at(server));
  auto extended = extend(held);
  EXPECT_TRUE(
      sim::is_within(sim::time_of([&] { EXPECT_TRUE(acquire(other).get()); }), 0s, 1'050ms));
  EXPECT_THROW(extended.get(), mcl::Unavailable);
  second.resume();
}

// During a server list change, an acquire locks the key at the old server first. If it then lined
// up behind a thread that waits for that entry, both would wait until the lease expired.
TEST_F(Asio, AnAcquireBetweenTwoServersDoesNotQueueBehindItsOwnWaiter) {
  const sim::Server next;
  lock_once(mcl::Lock(client, "other"));
  ASSERT_EQ(mcl::move_servers(client, next.address(), {.part = mcl::MoveOptions::Part::begin}),
            mcl::Moved::begun);
  lock_once(mcl::Lock(client, "other"));
  sim::sleep(100ms);

  mcl::Lock lock(client, "key");
  server.delay_after("add", 50ms);
  auto acquired = acquire(lock);
  sim::await([&] { return !server.get("memcachedlock:key").empty(); });
  const std::jthread waiter([&] { lock_once(mcl::Lock(client, "key")); });

  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(acquired.get()); }), 0s, 100ms));
  EXPECT_EQ(release(lock).get(), mcl::Release::released);
}

// Fault: a server hangs while many coroutines release or extend locks there. Promise: they all
// share one time limit.
TEST_F(Asio, ManyLocksThatAreDroppedAtASilentServerCostOneLimit) {
  for (const bool extends : {false, true}) {
    std::deque<mcl::Lock> locks;
    for (int i = 0; i < 30; ++i) {
      EXPECT_TRUE(acquire(locks.emplace_back(client, std::to_string(i))).get());
    }
    server.pause();
    const sim::Time began = sim::now();
    std::vector<event_loop::Extend> results;
    if (extends) {
      for (mcl::Lock& lock : locks) results.push_back(extend(lock));
    } else {
      locks.clear();
    }
    mcl::Lock next(client, "next");
    EXPECT_THROW(acquire(next).get(), mcl::Unavailable);
    for (auto& result : results) EXPECT_THROW(result.get(), mcl::Unavailable);
    EXPECT_TRUE(sim::is_within(sim::now() - began, 1s, 1'050ms)) << extends;
    sim::sleep(5ms);  // the requests over the other connections time out too
    server.resume();
  }
}

/// Checks all the time that keys at the two other servers are acquired and released at once.
class OneServerHangs : public ThreeServers {
 protected:
  OneServerHangs() {
    for (const sim::Server& server : servers) lock_once(mcl::Lock(client, key_at(server)));
  }

  void hang() {
    hanging.pause();
    for (const sim::Server& server : servers) {
      if (&server == &hanging) continue;
      bystanders.emplace_back([this, &server](const std::stop_token& stop) {
        for (mcl::Lock lock(client, key_at(server, "bystander")); !stop.stop_requested();) {
          const sim::Time time = sim::time_of([&] {
            EXPECT_TRUE(acquire(lock).get());
            EXPECT_EQ(release(lock).get(), mcl::Release::released);
          });
          EXPECT_TRUE(sim::is_within(time, 0s, 20ms));
          sim::sleep(100ms);
        }
      });
    }
  }
  [[nodiscard]] std::vector<std::string> a_key_at_each(const std::string& prefix) const {
    return {key_at(servers[0], prefix + "0"), key_at(servers[1], prefix + "1"),
            key_at(servers[2], prefix + "2")};
  }

  sim::Server& hanging = sim::element_of(servers);
  std::vector<std::jthread> bystanders;
};

TEST_F(OneServerHangs, ASetDelaysNoKeysAtOtherServers) {
  mcl::LockSet held(client, a_key_at_each("held"));
  ASSERT_TRUE(acquire(held).get());
  hang();
  EXPECT_THROW(extend(held).get(), mcl::Unavailable);
  EXPECT_EQ(release(held).get(), mcl::Release::unavailable);
  mcl::LockSet next(client, a_key_at_each("next"));
  EXPECT_THROW(acquire(next).get(), mcl::Unavailable);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { bystanders.clear(); }), 0s, 250ms));
}

// A set that waits for its last key extends the other ones.
TEST_F(OneServerHangs, AWaitingSetDelaysNoKeysAtOtherServers) {
  const sim::Server& healthy = servers[&hanging == servers.data() ? 1 : 0];
  const std::string last = key_at(healthy, "z");
  const sim::Process holder = hold_elsewhere(last, 10s);
  mcl::LockSet set(client, {key_at(hanging), last}, {.timeout = 4s, .renew = false});
  auto waiting = acquire(set);
  sim::sleep(100ms);
  hang();
  EXPECT_THROW(waiting.get(), mcl::Unavailable);
}

TEST_F(OneServerHangs, MajoritiesGoOnAndDelayNoKeysAtOtherServers) {
  const mcl::LockOptions options{.renew = true, .majority = true};
  mcl::LockSet held(client, a_key_at_each("held"), options);
  ASSERT_TRUE(acquire(held).get());
  sim::sleep(sim::between(1s, 20s));  // the third replicas are acquired in the background
  hang();
  EXPECT_TRUE(extend(held).get());
  EXPECT_EQ(release(held).get(), mcl::Release::released);
  for (const std::string& key : a_key_at_each("next")) {
    mcl::MajorityLock next(client, key, options);
    EXPECT_TRUE(acquire(next).get());
    sim::sleep(sim::between(1ms, 20s));
    EXPECT_TRUE(extend(next).get());
    EXPECT_EQ(release(next).get(), mcl::Release::released);
  }
  EXPECT_TRUE(acquire(held).get());
}

// The holder of other majority keys asks the hanging server for their replicas all the time.
TEST_F(OneServerHangs, MajoritiesDoNotWaitForItOnceItIsKnownToHang) {
  const mcl::LockOptions options{.timeout = 10s, .renew = true, .majority = true};
  mcl::LockSet held(client, a_key_at_each("held"), options);
  ASSERT_TRUE(acquire(held).get());
  sim::sleep(1s);
  hang();
  ASSERT_TRUE(extend(held).get());
  for (int round = 0; round < 5; ++round) {
    for (const std::string& key : a_key_at_each("next")) {
      sim::sleep(sim::between(500ms, 3s));
      mcl::MajorityLock next(client, key, options);
      EXPECT_TRUE(
          sim::is_within(sim::time_of([&] { EXPECT_TRUE(acquire(next).get()); }), 0s, 50ms));
      EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(extend(held).get()); }), 0s, 50ms));
      EXPECT_TRUE(sim::is_within(sim::time_of([&] { release(next).get(); }), 0s, 50ms));
    }
  }
}

}  // namespace
}  // namespace asio_test
