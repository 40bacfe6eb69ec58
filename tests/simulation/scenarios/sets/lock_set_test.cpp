// LockSet while leases end, waiters queue, and servers hang or restart.
#include <mutex>

#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace lock_set_test {
namespace {

std::vector<std::string> numbered_keys(int count) {
  std::vector<std::string> keys;
  keys.reserve(static_cast<std::size_t>(count));
  for (int i = 0; i < count; ++i) keys.push_back("k" + std::to_string(i));
  return keys;
}

class Sets : public testing::Test {
 protected:
  /// A key whose home server is `home`.
  static std::string key_at(const mcl::MemcachedClient& by, const sim::Server& home,
                            const std::string& begin = "k") {
    for (int i = 0;; ++i) {
      std::string key = begin + std::to_string(i);
      if (by.server_of(key).to_string() == home.address()) return key;
    }
  }
  [[nodiscard]] bool is_free(const std::string& key) const { return !mcl::inspect(watching, key); }

  sim::Server server;
  const mcl::MemcachedClient watching{server.address()};
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
};

// Promise: a key that is lost while the set waits for another is reported as lost, and not as
// released too.
TEST_F(Sets, ALostKeyIsNotReportedAsReleased) {
  mcl::Lock other(client, "b", {.timeout = 1h});
  other.lock();
  mcl::LockSet set(client, {"a", "b"}, {.renew = false});
  std::thread waiter([&] {
    set.lock();
    EXPECT_EQ(set.release(), mcl::Release::released);
  });
  sim::await([&] { return recorder->count(mcl::EventKind::acquired) == 2; });
  const auto held = mcl::inspect(client, "a");
  ASSERT_TRUE(held);
  EXPECT_EQ(mcl::break_lock(client, *held), mcl::Broken::freed);
  sim::sleep(15s);  // a set that waits extends its keys after half of their lease
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 1);
  other.unlock();
  waiter.join();
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired),
            recorder->count(mcl::EventKind::released) + recorder->count(mcl::EventKind::lost));
}

TEST_F(Sets, FreeKeysOfOneServerCostOneRoundTripTogether) {
  mcl::LockSet set(client, {"a", "b", "c"});
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);  // the first use takes more requests
  const int before = recorder->round_trips();
  set.lock();
  EXPECT_EQ(recorder->round_trips() - before, 1);
  EXPECT_TRUE(set.extend());
  EXPECT_EQ(recorder->round_trips() - before, 2);
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(recorder->round_trips() - before, 3);
}

TEST_F(Sets, ManyKeysCostFewRoundTrips) {
  warm_up(client);
  mcl::LockSet set(client, numbered_keys(320));
  const int before = recorder->round_trips();
  set.lock();
  EXPECT_EQ(recorder->round_trips() - before, 2) << "up to 256 keys in each";
  const int held = recorder->round_trips();
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(recorder->round_trips() - held, 2);
}

// Promise: while the set waits for b, it keeps a, and does not keep other clients from c.
TEST_F(Sets, HoldTheKeysBeforeTheOneTheyWaitForAndNoOthers) {
  mcl::Lock other(client, "b", {.renew = true});
  other.lock();
  const sim::Process waiting([&] {
    mcl::LockSet set(mcl::MemcachedClient(server.address()), {"c", "b", "a"}, {.renew = false});
    set.lock();
    EXPECT_TRUE(sim::is_within(set.remaining(), 29s, 30s)) << "its leases are full";
    EXPECT_EQ(set.release(), mcl::Release::released);
  });
  sim::await([&] { return sim::waiters(server, "b") == 1; });
  mcl::Lock behind(client, "c", {.renew = true});
  EXPECT_TRUE(behind.try_lock_for(10ms));
  sim::sleep(40s);
  EXPECT_FALSE(mcl::Lock(client, "a").try_lock());
  EXPECT_EQ(behind.release(), mcl::Release::released);
  EXPECT_EQ(other.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { waiting.join(); }), 0s, 20ms));
}

TEST_F(Sets, ReportALossThatNobodyAskedFor) {
  mcl::LockSet set(client, {"a", "b"}, {.renew = false});
  set.lock();
  sim::Time noticed{};
  const std::stop_callback on_loss(set.lost(), [&] { noticed = sim::now(); });
  sim::sleep(30s);
  EXPECT_TRUE(sim::is_within(noticed, 29'500ms, 29'520ms));
  EXPECT_EQ(set.release(), mcl::Release::lost);
}

TEST_F(Sets, AreKeptNoLongerThanAsked) {
  mcl::LockSet set(client, {"a", "b"}, {.renew = true, .max_hold = 45s});
  set.lock();
  const auto lost = set.lost();
  sim::sleep(44s);
  EXPECT_FALSE(lost.stop_requested());
  sim::sleep(1s);
  EXPECT_TRUE(lost.stop_requested());
  sim::sleep(4s);
  EXPECT_TRUE(is_free("a") && is_free("b"));
  EXPECT_EQ(set.release(), mcl::Release::lost);
}

TEST_F(Sets, AreKeptByRenewal) {
  mcl::LockSet set(client, {"a", "b"}, {.renew = true});
  set.lock();
  sim::sleep(65s);
  EXPECT_EQ(recorder->count(mcl::EventKind::extended), 12) << "two keys, every 10 s";
  EXPECT_TRUE(set.owns_lock());
  EXPECT_EQ(set.release(), mcl::Release::released);
}

// Promise: when a set gives up a key, the waiters for that key keep their positions.
TEST_F(Sets, GivingUpLeavesTheQueueBehindIt) {
  mcl::Lock other(client, "b");
  other.lock();
  mcl::LockSet set(client, {"a", "b"});
  std::stop_source stop;
  std::thread waiting([&] { EXPECT_THROW(set.lock(stop.get_token()), mcl::Cancelled); });
  sim::await([&] { return recorder->count(mcl::EventKind::contended) == 1; });
  const sim::Process behind([&] {
    mcl::Lock next(mcl::MemcachedClient(server.address()), "a");
    next.lock();
    EXPECT_EQ(next.release(), mcl::Release::released);
  });
  sim::await([&] { return sim::waiters(server, "a") == 1; });
  const std::string held = mcl::inspect(watching, "a")->holders.front().acquisition_id();
  stop.request_stop();
  waiting.join();
  const auto status = mcl::inspect(watching, "a");
  EXPECT_TRUE(!status || status->holders.front().acquisition_id() != held);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { behind.join(); }), 0s, 10ms));
}

// Fault: the server hangs while the set gives up. Promise: the keys that it had are free soon, not
// after the minimum lock time.
TEST_F(Sets, AFailedAcquireFreesKeysDespiteAHang) {
  mcl::Lock other(client, "b");
  other.lock();
  mcl::LockSet set(client, {"a", "b"}, {.at_least = 30s});
  std::jthread waiting(
      [&](const std::stop_token& stop) { EXPECT_THROW(set.lock(stop), mcl::Error); });
  sim::await([&] { return !is_free("a"); });
  server.pause();
  waiting = {};
  server.resume();
  sim::sleep(1s);
  EXPECT_TRUE(is_free("a"));
}

TEST_F(Sets, ALossIsReportedAfterAReentry) {
  mcl::LockSet set(client, {"a", "b"}, {.renew = false}, mcl::LockType::rlock);
  set.lock();
  const std::stop_token lost = set.lost();
  set.lock();
  const std::stop_token inner = set.lost();
  EXPECT_EQ(set.release(), mcl::Release::released);
  sim::sleep(29s);
  EXPECT_FALSE(lost.stop_requested() || inner.stop_requested());
  sim::sleep(500ms);
  EXPECT_TRUE(lost.stop_requested() && inner.stop_requested());
}

// Promise: a release does not wait for a loss callback that still runs.
TEST_F(Sets, CanBeReleasedWhileACallbackOfALossRuns) {
  std::mutex mutex;
  bool called = false;
  mcl::LockSet set(client, {"a", "b"}, {.renew = false});
  set.lock();
  const std::stop_callback on_loss(set.lost(), [&] {
    called = true;
    const std::lock_guard guard(mutex);
  });
  const std::lock_guard guard(mutex);
  sim::sleep(29'500ms);
  ASSERT_TRUE(called);
  EXPECT_EQ(set.release(), mcl::Release::lost);
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
}

// Fault: the server hangs while a set of 30 keys is released. Promise: the release waits for one
// time limit, not for one for each key.
TEST_F(Sets, KeysAtASilentServerAreKeptAndReleasedTogether) {
  const auto keys = numbered_keys(30);
  for (const auto at_least : {0s, 20s}) {
    mcl::LockSet set(client, keys, {.at_least = at_least});
    set.lock();
    server.pause();
    const sim::Time taken =
        sim::time_of([&] { EXPECT_EQ(set.release(), mcl::Release::unavailable); });
    EXPECT_TRUE(sim::is_within(taken, 1s, 1s + 10ms));
    server.resume();
    sim::sleep(2s);
    for (const std::string& key : keys) EXPECT_EQ(is_free(key), at_least == 0s) << key;
  }
}

TEST_F(Sets, ADeadHolderIsFollowedWithinItsLeases) {
  sim::Process([&] {
    mcl::LockSet set(mcl::MemcachedClient(server.address()), {"a", "b"});
    set.lock();
    sim::this_process::kill();
  }).join();
  EXPECT_FALSE(is_free("a"));
  mcl::LockSet set(client, {"b", "a"});
  set.lock();
  EXPECT_TRUE(sim::is_within(sim::now(), 30s, 34'500ms));
  EXPECT_TRUE(set.owns_lock());
}

// Fault: the owner of a set has reserved its last key. Another set holds the first key, and waits
// for the last. Promise: both sets get their keys.
TEST_F(Sets, TakeReservationsUpInTheOrderOfTheKeys) {
  mcl::ZLock<Conflict> last(client, "b");
  last.lock();
  last.reserve();
  bool other_acquired = false;
  std::jthread other([&] {
    mcl::LockSet set(watching, {"a", "b"});
    set.lock();
    other_acquired = true;
  });
  sim::await([&] { return !is_free("a"); });
  int runs = 0;
  mcl::with_zlock<Conflict>(
      client,
      [] {
        return std::vector<std::string>{"a", "b"};
      },
      [&] { ++runs; })();
  EXPECT_EQ(runs, 1);
  other.join();
  EXPECT_TRUE(other_acquired);
  EXPECT_TRUE(sim::is_within(sim::now(), 1s, 1'050ms)) << "the reservation lasts 1 s";
}

// Fault: one of two servers hangs during a release. Promise: keys at the other server are freed at
// once.
TEST_F(Sets, ASilentServerKeepsNoOthersKeysLocked) {
  sim::Server second;
  const mcl::MemcachedClient of_both(server.address() + "," + second.address());
  for (const bool is_first : {true, false}) {
    sim::Server& silent = is_first ? server : second;
    const sim::Server& well = is_first ? second : server;
    const std::string key = key_at(of_both, well);
    mcl::LockSet set(of_both, {key_at(of_both, silent), key});
    set.lock();
    silent.pause();
    const std::jthread release([&] { (void)set.release(); });
    sim::sleep(5ms);
    EXPECT_EQ(well.get("memcachedlock:" + key), "");
    silent.resume();
  }
}

// Fault: a server has restarted, so the restart guard holds its keys back. Promise: meanwhile the
// set keeps no keys at other servers.
TEST_F(Sets, HoldNothingWhileAnotherServersGuardIsClosed) {
  sim::Server second;
  const std::string both = server.address() + "," + second.address();
  const mcl::MemcachedClient of_both(both);
  const std::string here = key_at(of_both, server);
  const std::string there = key_at(of_both, second);
  lock_once(mcl::LockSet(of_both, {here, there}));
  second.restart();
  std::stop_source stop;
  std::jthread waiter([&] {
    mcl::LockSet set(of_both, {here, there});
    EXPECT_THROW(set.lock(stop.get_token()), mcl::Cancelled);
  });
  sim::sleep(sim::between(20ms, 29s));
  mcl::Lock alone(mcl::MemcachedClient(both), here);
  EXPECT_TRUE(alone.try_lock());
  stop.request_stop();
}

TEST_F(Sets, ReportATimeoutInARestartGuard) {
  sim::Server second;
  const mcl::MemcachedClient of_both(server.address() + "," + second.address(),
                                     {.observer = recorder});
  mcl::LockSet set(of_both, {key_at(of_both, server, "a"), key_at(of_both, second, "b")});
  set.lock();
  ASSERT_EQ(set.release(), mcl::Release::released);
  second.restart();
  EXPECT_FALSE(set.try_lock_for(29s));
  EXPECT_EQ(recorder->count(mcl::GiveUp::timed_out), 1);
}

// Fault: the server hangs until the leases have ended. Promise: the release waits for one time
// limit, not for one for each key.
TEST_F(Sets, LostKeysAtASilentServerCostOneLimit) {
  const auto keys = numbered_keys(30);
  for (const bool renew : {false, true}) {
    mcl::LockSet set(client, keys, {.renew = renew});
    set.lock();
    server.pause();
    sim::sleep(30s);
    EXPECT_FALSE(set.owns_lock());
    const sim::Time taken = sim::time_of([&] { EXPECT_EQ(set.release(), mcl::Release::lost); });
    EXPECT_TRUE(sim::is_within(taken, 1s, 1s + 10ms));
    EXPECT_EQ(set.lost_keys().size(), keys.size());
    server.resume();
    sim::sleep(4s);
    EXPECT_TRUE(is_free("k0") && is_free("k29"));
  }
}

// Fault: a server hangs that keeps 200 keys of a set. Promise: the acquire waits for one time
// limit, not for one for each batch of keys.
TEST_F(Sets, ManyKeysAtASilentServerCostOneLimit) {
  mcl::LockSet set(client, numbered_keys(200));
  lock_once(mcl::LockSet(client, set.keys()));
  server.pause();
  const sim::Time taken =
      sim::time_of([&] { EXPECT_THROW((void)set.try_lock_for(10ms), mcl::Unavailable); });
  EXPECT_TRUE(sim::is_within(taken, 1s, 1s + 10ms));
}

// Fault: the server hangs, and an acquire of the same keys has just failed, so that each key is
// asked for by itself. Promise: they share one wait all the same.
TEST_F(Sets, ProceedAfterOneLimitEachTime) {
  server.pause();
  mcl::LockSet set(client, numbered_keys(30), {.on_unavailable = mcl::OnUnavailable::proceed});
  for (int round = 0; round < 3; ++round) {
    const sim::Time taken = sim::time_of([&] { const std::lock_guard unprotected(set); });
    EXPECT_TRUE(sim::is_within(taken, 1s, 1s + 10ms)) << round;
  }
}

// Fault: the server is silent from the start. Promise: a set does not wait for it more often than a
// single lock does. Each wait takes a new connection.
TEST(SetsOfNewClients, AskASilentServerOnce) {
  sim::Server server;
  const auto connections_of = [&](const auto& make_lock) {
    const long before = server.counted({"total_connections"});
    server.pause();
    auto lock = make_lock(mcl::MemcachedClient(server.address()));
    EXPECT_THROW((void)lock.try_lock(), mcl::Unavailable);
    server.resume();
    sim::sleep(10ms);
    return server.counted({"total_connections"}) - before;
  };
  for (const bool renew : {false, true}) {
    const mcl::LockOptions options{.renew = renew};
    EXPECT_EQ(connections_of([&](const auto& own) { return mcl::LockSet(own, {"a"}, options); }),
              connections_of([&](const auto& own) { return mcl::Lock(own, "a", options); }))
        << renew;
  }
}

}  // namespace
}  // namespace lock_set_test
