// A server that is full, stalls or is far away must not get more trouble from its clients.
#include <deque>
#include <string>
#include <thread>
#include <vector>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"
#include "three_servers.hpp"

namespace strained_server_test {
namespace {

class StrainedServer : public testing::Test {
 protected:
  StrainedServer() { warm_up(client); }

  /// Closes each connection that is used within this time.
  void refuse_for(sim::Time time) {
    server.lets_pass = [end = sim::now() + time](const sim::Host&) { return sim::now() >= end; };
  }

  /// Begins 300 tries of one key, twenty in each round trip. Returns how many have succeeded.
  int try_on_a_loop(const mcl::LockOptions& options, sim::Time each_other_limit = 0s) {
    sim::faults.latency = 7ms;
    std::deque<mcl::Lock> locks;
    std::deque<event_loop::Acquire> tries;
    for (int number = 0; number < 300; ++number, sim::sleep(1ms))
      tries.push_back(event_loop::acquire(locks.emplace_back(client, "key", options),
                                          number % 2 * each_other_limit));
    int held = 0;
    const auto collect = [&] {
      for (auto& one : tries) held += one.get() ? 1 : 0;
    };
    EXPECT_TRUE(sim::is_within(sim::time_of(collect), 0s, 250ms));
    return held;
  }

  static std::vector<std::string> many_keys() {
    std::vector<std::string> keys;
    for (int number = 0; number < 320; ++number) keys.push_back(std::to_string(number));
    return keys;
  }

  [[nodiscard]] sim::Time time_until_all_are_free() const {
    return sim::time_of([&] {
      for (const std::string& key : many_keys())
        sim::await([&] { return server.get("memcachedlock:" + key).empty(); });
    });
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
  const mcl::LockOptions hourly{.timeout = 10s, .at_least = 1h};
};

// Fault: the server stores no record, and then drops only a few. Promise: a fail-closed lock keeps
// all its retries, although the server has just appeared to be out of memory.
TEST_F(StrainedServer, GetsAllRetriesOfAFailClosedLockAfterRunningOutOfMemory) {
  int records_to_drop = 1'000;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "add" && key == "memcachedlock:key" && records_to_drop-- > 0)
      server.ask("delete memcachedlock:key");
  };
  EXPECT_THROW(lock_once(mcl::Lock(client, "key")), mcl::ServerError);
  records_to_drop = 5;
  EXPECT_NO_THROW(lock_once(mcl::Lock(client, "key")));
  server.after_command = nullptr;
}

// Fault: one renewal is slow, and two others become due meanwhile. Promise: the urgent one is not
// postponed, because one slow request does not show that it would be too late.
TEST_F(StrainedServer, GetsAnUrgentRenewalFirstAfterOneSlowRequest) {
  const auto renewed = [&](const char* key, std::chrono::milliseconds lease) {
    return mcl::Lock(client, key,
                     {.timeout = lease, .renew = true, .restart_guard = mcl::RestartGuard::off});
  };
  mcl::Lock slow = renewed("slow", 30s);
  mcl::Lock relaxed = renewed("relaxed", 30s);
  mcl::Lock urgent = renewed("urgent", 3s);
  slow.lock();  // Its renewal is due at 10 s.
  sim::sleep(500ms);
  relaxed.lock();  // Due at 10.5 s.
  sim::sleep(8'600ms);
  urgent.lock();  // Due at 10.1 s, and lost at 11.7 s.
  sim::sleep(800ms);
  std::string next_key;
  server.after_command = [&](std::string_view, std::string_view key) {
    if (next_key.empty() && (key.ends_with("urgent") || key.ends_with("relaxed"))) next_key = key;
  };
  server.pause(800ms);
  sim::sleep(2s);
  server.after_command = nullptr;
  EXPECT_EQ(next_key, "memcachedlock:urgent");
  EXPECT_TRUE(urgent.owns_lock());
}

TEST_F(StrainedServer, GetsAMinimumLockTimeAfterAnOutage) {
  mcl::Lock lock(client, "key", {.timeout = 10s, .at_least = 40s});
  lock.lock();
  const auto began = sim::now();
  refuse_for(5s);
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  sim::sleep(6s);
  lock.lock();
  EXPECT_TRUE(sim::is_within(sim::now() - began, 40s - 10ms, 40s + 100ms));
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 0);
}

TEST_F(StrainedServer, GetsAMinimumLockTimeFromAProcessThatExits) {
  sim::Process([&] {
    mcl::LockSet set(mcl::MemcachedClient(server.address()), many_keys(), hourly);
    set.lock();
    sim::faults.latency = 10ms;
    refuse_for(5s);
  }).join();
  sim::sleep(1min);
  for (const std::string& key : many_keys()) ASSERT_NE(server.get("memcachedlock:" + key), "");
}

TEST_F(StrainedServer, ThatOutlastsTheLeaseEndsAMinimumLockTimeWithAWarning) {
  mcl::Lock lock(client, "key", hourly);
  lock.lock();
  refuse_for(20s);
  lock.unlock();
  sim::sleep(9s);
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 0);
  sim::sleep(12s);
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 1);
  EXPECT_TRUE(lock.try_lock());
}

TEST_F(StrainedServer, DelaysAnExitForAMinuteAtMost) {
  const sim::Process job([&] {
    mcl::LockSet set(mcl::MemcachedClient(server.address(), {.observer = recorder}), many_keys(),
                     {.timeout = 10min, .at_least = 1h});
    set.lock();
    server.power_off();
  });
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { job.join(); }), 60s, 70s));
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 320);
}

TEST_F(StrainedServer, ThatHasEndedDelaysAnExitForASecond) {
  const sim::Process job([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address(), {.observer = recorder}), "key", hourly);
    lock.lock();
    server.stop();
  });
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { job.join(); }), 1s, 1'500ms));
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 1);
}

TEST_F(StrainedServer, ThatIsFullServesAllThreadsByTheOpenConnection) {
  const auto work = [&] {
    std::vector<std::jthread> threads;
    for (int number = 0; number < 16; ++number) {
      threads.emplace_back([&, number] {
        mcl::Lock lock(client, std::to_string(number), {.renew = number == 0});
        for (int round = 0; round < 10; ++round) {
          ASSERT_NO_THROW(lock.lock());
          EXPECT_EQ(lock.release(), mcl::Release::released);
        }
      });
    }
  };
  server.is_full = true;
  work();
  server.is_full = false;
  sim::sleep(2s);
  const long before = server.counted({"total_connections"});
  work();
  EXPECT_GT(server.counted({"total_connections"}), before + 4);
}

TEST_F(StrainedServer, AnswersTheTriesOfALoopTogether) { EXPECT_EQ(try_on_a_loop({}), 1); }

TEST_F(StrainedServer, AnswersTriesAndVeryShortWaitsTogether) {
  EXPECT_EQ(try_on_a_loop({}, 1ms), 1);
}

TEST_F(StrainedServer, IsNotTakenForAHolderByTriesThatStartTogether) {
  refuse_for(1min);
  std::deque<mcl::Lock> locks;
  std::deque<event_loop::Acquire> tries;
  for (int number = 0; number < 20; ++number)
    tries.push_back(event_loop::acquire(locks.emplace_back(client, "key"), 0s));
  for (auto& one : tries) EXPECT_THROW((void)one.get(), mcl::Unavailable);
}

TEST_F(StrainedServer, GetsTheRemovalsOfAnOutageTogether) {
  mcl::LockSet set(client, many_keys());
  set.lock();
  refuse_for(1s);
  EXPECT_EQ(set.release(), mcl::Release::unavailable);
  sim::faults.latency = 10ms;
  EXPECT_TRUE(sim::is_within(time_until_all_are_free(), 0s, 3s));
}

TEST_F(StrainedServer, GrantsTheKeysOfAFailedReleaseTogether) {
  mcl::LockSet set(client, many_keys());
  set.lock();
  refuse_for(2s);
  EXPECT_EQ(set.release(), mcl::Release::unavailable);
  sim::sleep(2s);
  sim::faults.latency = 10ms;
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(set.try_lock()); }), 0s, 3s));
}

TEST_F(StrainedServer, GetsTheEndsOfMinimumLockTimesTogether) {
  mcl::LockSet set(client, many_keys(), {.at_least = 1s});
  set.lock();
  set.unlock();
  sim::faults.latency = 10ms;
  EXPECT_TRUE(sim::is_within(time_until_all_are_free(), 900ms, 2s));
}

class SetAtThreeServers : public ThreeServers {
 protected:
  const std::vector<std::string> keys{key_at(servers[0]), key_at(servers[1]), key_at(servers[2])};
  mcl::LockSet set{client, keys};
};

TEST_F(SetAtThreeServers, StartsNoThreadsForEachRelease) {
  sim::faults.latency = sim::between(50us, 5ms);
  const int before = sim::this_host().threads_started;
  for (int round = 0; round < 50; ++round) {
    set.lock();
    EXPECT_TRUE(set.extend());
    EXPECT_EQ(set.release(), mcl::Release::released);
  }
  EXPECT_LT(sim::this_host().threads_started - before, 25);
}

TEST_F(SetAtThreeServers, FreesItsOtherKeysWhileOneServerHangs) {
  for (sim::Server& hanging : servers) {
    set.lock();
    hanging.pause(500ms);
    const std::jthread watcher([&] {
      sim::sleep(20ms);
      for (std::size_t at = 0; at < servers.size(); ++at)
        EXPECT_EQ(servers[at].get("memcachedlock:" + keys[at]).empty(), &servers[at] != &hanging);
    });
    EXPECT_EQ(set.release(), mcl::Release::released);
  }
}

TEST_F(SetAtThreeServers, NeedsOnlyAMajorityForAMinimumLockTime) {
  const sim::Process job([&] {
    mcl::LockSet own(mcl::MemcachedClient(list, {.observer = recorder}), keys,
                     {.renew = true, .at_least = 1h, .majority = true});
    own.lock();
    sim::sleep(15s);
    servers[1].stop();
  });
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { job.join(); }), 15s, 17s));
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 0);
}

class FlushedServer : public testing::TestWithParam<mcl::Protocol> {
 protected:
  [[nodiscard]] mcl::Lock new_lock() const {
    return mcl::Lock(mcl::MemcachedClient(server.address(), {.protocol = GetParam()}), "key");
  }
  [[nodiscard]] bool newcomer_locks() const {
    bool is_held = false;
    sim::Process([&] { is_held = new_lock().try_lock(); }).join();
    return is_held;
  }
  [[nodiscard]] sim::Time time_of_first_lock() const {
    return sim::time_of([&] { lock_once(new_lock()); });
  }

  sim::Server server;
};

TEST_P(FlushedServer, KeepsItsHolderOverAResetOfItsStatistics) {
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
  lock.lock();
  sim::sleep(300ms);
  server.ask("flush_all\r\nstats reset");
  EXPECT_FALSE(newcomer_locks());
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_P(FlushedServer, IsGuardedWithinTheWindow) {
  server.ask("flush_all");
  sim::sleep(25s);
  EXPECT_GT(time_of_first_lock(), 5s);
}

TEST_P(FlushedServer, IsNotGuardedAfterTheWindow) {
  server.ask("flush_all");
  sim::sleep(35s);
  EXPECT_LT(time_of_first_lock(), 2s);
}

TEST_P(FlushedServer, IsGuardedIfItHidesTheTimeOfTheFlush) {
  server.hide_settings();
  server.ask("flush_all");
  sim::sleep(63s);
  EXPECT_GT(time_of_first_lock(), 25s);
}

TEST_P(FlushedServer, IsPresumedIfItsSettingsAreNotAnswered) {
  server.after_command = [](std::string_view command, std::string_view which) {
    if (command == "stats" && which == "settings") sim::sleep(1min);
  };
  EXPECT_TRUE(sim::is_within(time_of_first_lock(), 25s, 33s));
}

TEST_P(FlushedServer, IsNotPresumedIfOnlyItsSettingsAreHidden) {
  server.hide_settings();
  EXPECT_LT(time_of_first_lock(), 100ms);
}

INSTANTIATE_TEST_SUITE_P(By, FlushedServer,
                         testing::Values(mcl::Protocol::text, mcl::Protocol::binary));

}  // namespace
}  // namespace strained_server_test
