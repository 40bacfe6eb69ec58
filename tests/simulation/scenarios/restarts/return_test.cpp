// After a restart, holders come back before newcomers get in.
#include <deque>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"
#include "three_servers.hpp"

namespace return_test {
namespace {

class Return : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient client(const mcl::ClientOptions& options = {}) const {
    return mcl::MemcachedClient(server.address(), options);
  }
  /// Returns whether a new process gets the key, which it releases again.
  [[nodiscard]] bool newcomer_gets(const std::string& key,
                                   const mcl::LockOptions& options = {}) const {
    bool got = false;
    sim::Process([&] { got = mcl::Lock(client(only_pausing), key, options).try_lock(); }).join();
    return got;
  }
  /// Returns a process that holds the key by now. Once `is_done`, it releases the key.
  [[nodiscard]] sim::Process holder(const mcl::LockOptions& options, mcl::Release expected) {
    bool holds = false;
    sim::Process process([&, options, expected] {
      mcl::Lock lock(client(), "key", options);
      lock.lock();
      const auto token = lock.fencing_token();
      holds = true;
      sim::await([&] { return is_done; });
      EXPECT_EQ(lock.owns_lock(), expected == mcl::Release::released);
      EXPECT_EQ(lock.lost().stop_requested(), expected == mcl::Release::lost);
      EXPECT_EQ(lock.fencing_token(), token);
      EXPECT_EQ(lock.release(), expected);
    });
    sim::await([&] { return holds; });
    return process;
  }

  sim::Server server;
  bool is_done = false;
};

struct Mode {
  const char* name;
  mcl::LockOptions options;
  int holders;
};
void PrintTo(const Mode& mode, std::ostream* out) { *out << mode.name; }

class ReturnOf : public Return, public testing::WithParamInterface<Mode> {};

TEST_P(ReturnOf, ComesBeforeANewcomer) {
  std::vector<sim::Process> holders;
  for (int count = 0; count < GetParam().holders; ++count)
    holders.push_back(holder(GetParam().options, mcl::Release::released));
  for (int restarts = 0; restarts < 3; ++restarts) {
    sim::sleep(sim::between(1ms, 2s));
    sim::chance(0.5) ? server.stop() : server.power_off();
    sim::sleep(sim::between(1ms, 3s));
    server.start();
    EXPECT_FALSE(newcomer_gets("key"));
    EXPECT_TRUE(newcomer_gets("other"));
  }
  is_done = true;
  holders.clear();
  EXPECT_TRUE(newcomer_gets("key"));
}

// A running client, and one that waits, learn of the flush only by their next requests.
TEST_P(ReturnOf, FollowsAFlush) {
  std::vector<sim::Process> holders;
  for (int count = 0; count < GetParam().holders; ++count)
    holders.push_back(holder(GetParam().options, mcl::Release::released));
  const mcl::LockOptions pausing{.restart_guard = mcl::RestartGuard::pause};
  const sim::Process waiter([&] {
    lock_once(mcl::Lock(client(), "key", pausing));
    EXPECT_TRUE(is_done);
  });
  mcl::Lock running(client(), "key", pausing);
  for (int flushes = 0; flushes < 3; ++flushes) {
    EXPECT_TRUE(newcomer_gets("other"));
    sim::sleep(sim::between(1ms, 2s));
    server.ask("flush_all");
    EXPECT_FALSE(sim::chance(0.5) ? running.try_lock() : newcomer_gets("key"));
  }
  is_done = true;
}

// Fault: a restarted server can be reached only some time after its start.
TEST_F(Return, ComesFirstAtAServerThatIsReachableLate) {
  const sim::Process process = holder({.renew = true}, mcl::Release::released);
  sim::partition(sim::anyone, &server.host());
  server.restart();
  sim::sleep(sim::between(2s, 20s));
  sim::heal_network();
  EXPECT_FALSE(newcomer_gets("key"));
  is_done = true;
}

// The guard would keep the next thread out, and other holders would take its entry for a
// newcomer's.
TEST_F(Return, IsNotHandedToAnotherThread) {
  const auto shared = client();
  mcl::Lock lock(shared, "key");
  lock.lock();
  const std::jthread waiter([&] {
    EXPECT_FALSE(mcl::Lock(shared, "key", {.interval = 10s, .note = "waiter"}).try_lock_for(5s));
  });
  sim::sleep(10ms);
  server.stop();
  server.start();
  sim::sleep(200ms);
  server.after_command = [&](auto /*command*/, auto /*key*/) {
    EXPECT_EQ(server.get("memcachedlock:key").find("waiter"), std::string::npos);
  };
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

// Fault: the holders are paused while a newcomer comes and goes.
TEST_P(ReturnOf, IsReportedAsALossIfItIsTooLate) {
  std::vector<sim::Process> holders;
  for (int count = 0; count < GetParam().holders; ++count)
    holders.push_back(holder(GetParam().options, mcl::Release::lost));
  for (const sim::Process& one : holders) one.pause();
  server.restart();
  EXPECT_TRUE(newcomer_gets("key"));
  for (const sim::Process& one : holders) one.resume();
  sim::sleep(200ms);
  is_done = true;
}

INSTANTIATE_TEST_SUITE_P(
    Modes, ReturnOf,
    testing::Values(Mode{"Exclusive", {.renew = false}, 1}, Mode{"Renewed", {.renew = true}, 1},
                    Mode{"Readers", {.renew = false, .mode = mcl::Mode::shared}, 5},
                    Mode{"Slots", {.renew = true, .slots = 3}, 3}),
    testing::PrintToStringParamName());

TEST_F(Return, TakesATenthOfASecondAndKeepsTheRestOfTheLease) {
  const auto recorder = std::make_shared<Recorder>();
  const auto shared = client({.observer = recorder});
  std::deque<mcl::Lock> locks;
  for (int number = 0; number < 100; ++number)
    locks.emplace_back(shared, std::to_string(number), mcl::LockOptions{.renew = false}).lock();
  sim::sleep(sim::between(5s, 10s));
  const auto left = locks.back().remaining();
  server.restart();
  sim::sleep(115ms);
  for (const mcl::Lock& lock : locks) EXPECT_NE(server.get("memcachedlock:" + lock.key()), "");
  EXPECT_TRUE(sim::is_within(left - locks.back().remaining(), 114ms, 116ms));
  sim::sleep(1s);
  EXPECT_EQ(recorder->count(mcl::EventKind::restart_seen), 1);
  sim::sleep(left + 3s);
  EXPECT_EQ(server.get("memcachedlock:99"), "");
}

TEST_F(Return, KeepsAMinimumLockTimeWhileItsProcessRuns) {
  lock_once(mcl::Lock(client(), "key", {.at_least = 20s}));
  server.restart();
  EXPECT_FALSE(newcomer_gets("key"));
  sim::sleep(20'050ms - sim::now());
  EXPECT_TRUE(newcomer_gets("key"));
}

// Fault: a reader without a guard holds the lock first. It leaves no memo of its grant.
TEST_F(Return, JoinsOnlyEntriesThatHaveComeBack) {
  const sim::Process reader = holder({.mode = mcl::Mode::shared}, mcl::Release::lost);
  sim::sleep(2s);
  reader.pause();
  server.restart();
  mcl::Lock newcomer(client(), "key", {.restart_guard = mcl::RestartGuard::off});
  newcomer.lock_shared();
  reader.resume();
  sim::sleep(200ms);
  is_done = true;
  reader.join();
  EXPECT_EQ(newcomer.release(), mcl::Release::released);
}

TEST_F(Return, IsNotSpoiledByClientsThatDoNotPause) {
  const sim::Process process = holder({}, mcl::Release::released);
  process.pause(1s);
  server.restart();
  EXPECT_TRUE(newcomer_gets("other", {.restart_guard = mcl::RestartGuard::off}));
  lock_once(mcl::Lock(client({.restart_window = 0s}), "other"));
  sim::sleep(2s);
  is_done = true;
}

TEST_F(Return, OfAReaderMakesTheItemLastForItsLease) {
  const sim::Process brief =
      holder({.renew = false, .mode = mcl::Mode::shared}, mcl::Release::lost);
  const sim::Process lasting =
      holder({.timeout = 1h, .renew = false, .mode = mcl::Mode::shared}, mcl::Release::released);
  lasting.pause(500ms);
  server.restart();
  sim::sleep(9min);
  brief.kill();
  lasting.kill();
  sim::sleep(40min);
  EXPECT_FALSE(newcomer_gets("key"));
}

// Promise: a release reports a loss only if another client may have held the lock.
TEST_F(Return, IsNotNeededBeforeARelease) {
  mcl::LockSet set(client(), {"a", "b", "c", "d"});
  set.lock();
  server.restart();
  EXPECT_EQ(set.release(), mcl::Release::released);
  sim::sleep(2s);
  EXPECT_TRUE(newcomer_gets("a"));
}

// Fault: the request that writes the entry again arrives after the release.
TEST_F(Return, IsCancelledByARelease) {
  mcl::Lock lock(client(), "key");
  lock.lock();
  sim::sleep(1s);
  server.restart();
  bool is_held_up = false;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "gets" && key.ends_with(":key") && !std::exchange(is_held_up, true))
      sim::sleep(sim::between(1ms, 3s));
  };
  sim::sleep(sim::between(90ms, 2s));
  EXPECT_EQ(lock.release(), mcl::Release::released);
  sim::sleep(5s);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_F(Return, DoesNotUndoABreak) {
  const sim::Process process = holder({.renew = true}, mcl::Release::lost);
  server.restart();
  sim::sleep(2s);
  ASSERT_EQ(server.ask("delete memcachedlock:key"), "DELETED\r\n");
  sim::sleep(10s);
  is_done = true;
}

// Fault: a lock is broken, and the server restarts before its holder has noticed that.
TEST_F(Return, OfABrokenLockYieldsToItsSuccessor) {
  mcl::Lock broken(client(), "key");
  broken.lock();
  server.ask("delete memcachedlock:key");
  const sim::Process successor = holder({}, mcl::Release::released);
  sim::sleep(sim::between(1ms, 2s));
  successor.pause(sim::between(1ms, 500ms));
  server.restart();
  sim::sleep(1s);
  EXPECT_EQ(broken.release(), mcl::Release::lost);
  is_done = true;
}

TEST_F(Return, DoesNotHideAFlushBeforeTheRestart) {
  const sim::Process process = holder({}, mcl::Release::lost);
  process.pause();
  server.ask("flush_all");
  EXPECT_TRUE(newcomer_gets("key"));
  process.resume();
  sim::sleep(1'100ms);
  server.restart();
  sim::sleep(1s);
  is_done = true;
}

// Fault: memcached is process 1, and starts twice within a second. `stats` shows the same both
// times.
TEST(Returns, FollowStartsThatLookAlike) {
  sim::Server server({.is_in_container = true});
  const mcl::MemcachedClient client(server.address());
  mcl::Lock kept(client, "kept");
  mcl::Lock released(client, "released");
  mcl::LockSet set(client, {"a", "b"});
  std::lock(kept, released, set);
  sim::sleep(2s - sim::now());
  server.restart();
  sim::sleep(300ms);
  server.power_off();
  server.start();
  EXPECT_EQ(released.release(), mcl::Release::released);
  EXPECT_EQ(set.release(), mcl::Release::released);
  sim::Process([&] {
    EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(server.address()), "kept").try_lock());
  }).join();
  EXPECT_EQ(kept.release(), mcl::Release::released);
}

// Fault: long after a return, a flush lets a client in that leaves no memo, and stays.
TEST_F(Return, DoesNotHideALaterFlush) {
  mcl::Lock lock(client(), "key");
  lock.lock();
  server.restart();
  sim::sleep(6s);
  server.ask("flush_all");
  mcl::Lock newcomer(client(), "key", {.restart_guard = mcl::RestartGuard::off});
  EXPECT_TRUE(newcomer.try_lock());
  sim::sleep(1'100ms);
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_F(Return, CostsOneRequestASecondAndNoneAfterTheLease) {
  mcl::Lock lock(client(), "key", {.renew = false});
  lock.lock();
  sim::sleep(1s);
  const long before = server.counted({"cmd_get", "cmd_set", "total_connections"});
  sim::sleep(1h);
  EXPECT_TRUE(sim::is_within(
      (server.counted({"cmd_get", "cmd_set", "total_connections"}) - before) * 1s, 27s, 31s));
}

class Pause : public Return {
 protected:
  Pause() { server.restart(); }
};

TEST_F(Pause, IsSatOutByShortLimits) {
  mcl::Lock lock(client(only_pausing), "key");
  mcl::LockSet set(client(only_pausing), {"a", "b"});
  mcl::Lock on_loop(client(only_pausing), "c");
  mcl::Lock limited(client(only_pausing), "d", {.max_wait = 1ms});
  const auto expect_pause = [](const std::function<void()>& acquire) {
    return std::jthread(
        [=] { EXPECT_TRUE(sim::is_within(sim::time_of(acquire), 1'500ms, 1'520ms)); });
  };
  const std::array threads{
      expect_pause([&] { EXPECT_TRUE(lock.try_lock()); }),
      expect_pause([&] { EXPECT_TRUE(set.try_lock_for(10ms)); }),
      expect_pause([&] { EXPECT_TRUE(event_loop::acquire(on_loop, 0s).get()); }),
      expect_pause([&] { limited.lock(); })};
}

TEST_F(Pause, DoesNotCountTowardsALimit) {
  std::deque<sim::Process> all;
  for (int number = 0; number < 5; ++number) {
    all.emplace_back([&] {
      mcl::Lock lock(client(only_pausing), "key");
      EXPECT_TRUE(lock.try_lock_for(1s));
      sim::sleep(100ms);
    });
  }
}

TEST_F(Pause, EndsForAllWithTheFirstGrant) {
  sim::sleep(10s);
  EXPECT_GT(sim::time_of([&] { EXPECT_TRUE(newcomer_gets("key")); }), 1'500ms);
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(newcomer_gets("key")); }), 20ms);
}

TEST_F(Pause, EndsSoonAfterTheFirstUse) {
  EXPECT_TRUE(newcomer_gets("key", {.restart_guard = mcl::RestartGuard::off}));
  sim::sleep(7s);
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(newcomer_gets("key")); }), 20ms);
}

// Fault: the server restarts again during the pause. Promise: the client is still a new one.
TEST_F(Pause, IsFollowedByNoGuard) {
  const sim::Process job([&] { lock_once(mcl::Lock(client(only_pausing), "key")); });
  sim::sleep(1'200ms);
  server.restart();
  EXPECT_LT(sim::time_of([&] { job.join(); }), 2s);
}

TEST_F(Pause, CanBeSwitchedOff) {
  lock_once(mcl::Lock(client({.restart_window = 0s}), "key"));
  lock_once(mcl::Lock(client(only_pausing), "key", {.restart_guard = mcl::RestartGuard::off}));
  EXPECT_LT(sim::now(), 30ms);
}

TEST_F(Pause, EndsWithACancellation) {
  const std::jthread thread([&](const std::stop_token& stop) {
    EXPECT_THROW(lock_once(mcl::Lock(client(only_pausing), "key"), stop), mcl::Cancelled);
    EXPECT_LT(sim::now(), 101ms);
  });
  sim::sleep(100ms);
}

// Fault: a client is idle during a restart and long after it. Another one has used the server.
TEST_F(Return, TheGuardOfAnIdleClientCountsFromTheFirstUse) {
  const auto idle = client();
  warm_up(idle);
  sim::sleep(sim::between(1ms, 10s));
  server.restart();
  EXPECT_TRUE(newcomer_gets("other"));
  sim::sleep(25s);
  EXPECT_FALSE(mcl::Lock(idle, "key").try_lock());
  sim::sleep(9s);
  EXPECT_TRUE(mcl::Lock(idle, "key").try_lock());
}

class MajorityReturn : public ThreeServers {
 protected:
  [[nodiscard]] bool new_job_gets(const std::string& key, sim::Time limit = {}) const {
    bool got = false;
    sim::Process([&] { got = mcl::MajorityLock(new_client(), key).try_lock_for(limit); }).join();
    return got;
  }
};

TEST_F(MajorityReturn, OutlastsTheRestartOfAllServers) {
  sim::sleep(11min);
  mcl::MajorityLock lock(client, "key", {.timeout = 10min, .renew = sim::chance(0.5)});
  lock.lock();
  for (sim::Server& server : servers) server.restart();
  EXPECT_FALSE(new_job_gets("key", 9min));
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

// Fault: a reader that lacks a replica acquires it at the restarted server, before another is back.
TEST_F(MajorityReturn, AReaderJoinsOneThatHasAcquiredTheReplicaSince) {
  const std::string key = key_at(servers[0]);
  sim::Process slow([&] {
    mcl::Lock lock(new_client(), key,
                   {.renew = false, .mode = mcl::Mode::shared, .majority = true});
    lock.lock();
    sim::sleep(10s);
    EXPECT_TRUE(lock.owns_lock());
  });
  sim::sleep(1s);
  servers[0].stop();
  mcl::Lock quick(client, key, {.renew = true, .mode = mcl::Mode::shared, .majority = true});
  quick.lock();
  sim::sleep(1s);
  slow.pause();
  servers[0].start();
  sim::sleep(1'200ms);
  EXPECT_NE(servers[0].get("memcachedlock:" + key), "");
  slow.resume();
  slow.join();
}

TEST_F(MajorityReturn, ALongLeaseOfAnotherKeyStopsNoJob) {
  sim::Process([&] { lock_once(mcl::Lock(new_client(), "backup", {.timeout = 23h})); }).join();
  EXPECT_TRUE(new_job_gets("key"));
}

// Fault: the holder of a long lease is gone, and two servers restart. The third knows that lease.
TEST_F(MajorityReturn, ALongLeaseFromBeforeARestartStopsNoOtherKey) {
  sim::Process([&] { lock_once(mcl::Lock(new_client(), "backup", {.timeout = 5min})); }).join();
  servers[0].restart();
  servers[1].restart();
  EXPECT_FALSE(new_job_gets("key", 29s));
  EXPECT_TRUE(new_job_gets("key", 10s));
}

}  // namespace
}  // namespace return_test
