// Only the first calls of a ZLock wait for a server that hangs, and its locks are soon back.
#include "event_loop.hpp"
#include "scenario.hpp"
#include "simulator/scheduler.hpp"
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

TEST_F(HangingServer, CostsQueuedAsynchronousReleasesOfSetsOneTimeout) {
  mcl::set_thread_limit(1);
  std::vector<mcl::LockSet> sets;
  for (int index = 0; index < 6; ++index) {
    const std::string name = std::to_string(index);
    sets.emplace_back(client,
                      std::vector{key_at(servers[0], name + "a"), key_at(servers[0], name + "b")})
        .lock();
  }
  servers[0].pause();

  const sim::Time began = sim::now();
  std::vector<event_loop::Release> releases;
  for (mcl::LockSet& set : sets) releases.push_back(event_loop::release(set));
  for (event_loop::Release& release : releases) EXPECT_EQ(release.get(), mcl::Release::unavailable);
  EXPECT_TRUE(sim::is_within(sim::now() - began, 1s, 1'200ms));
}

TEST_F(HangingServer, IsAskedByTheFirstSetThatIsDestroyedAfterATimeout) {
  const std::vector keys{key_at(servers[0], "a"), key_at(servers[0], "b")};
  sim::Process([&] {
    {
      const mcl::MemcachedClient own = new_client();
      mcl::LockSet set(own, keys);
      mcl::Lock inner(own, bad, {.mode = mcl::Mode::shared});  // Its destructor fails fast.
      set.lock();
      inner.lock();
      sim::sleep(10ms);
      servers[0].pause(1'700ms);
      EXPECT_THROW((void)set.extend(), mcl::Unavailable);
    }
    sim::this_process::kill();
  }).join();
  sim::sleep(1s);
  EXPECT_TRUE(mcl::LockSet(client, keys).try_lock());
}

TEST_F(HangingServer, IsAskedByEverySetThatIsDestroyedAfterTheExitHandler) {
  const std::vector first{key_at(servers[0], "a"), key_at(servers[0], "b")};
  const std::vector last{key_at(servers[0], "c"), key_at(servers[0], "d")};
  std::vector<mcl::LockSet> global_sets;
  sim::Process([&] {
    const auto destroy = [](void* sets) { static_cast<decltype(global_sets)*>(sets)->clear(); };
    sim::running->process.at_exit.add(destroy, &global_sets);
    const mcl::MemcachedClient own = new_client();
    global_sets.reserve(2);
    global_sets.emplace_back(own, first).lock();
    global_sets.emplace_back(own, last).lock();
    sim::sleep(400ms);
    servers[0].pause(1'500ms);
  }).join();
  sim::sleep(1s);
  EXPECT_TRUE(mcl::LockSet(client, last).try_lock());
}

TEST_F(HangingServer, DelaysTheExitOnlyForASetWhoseReleaseWasSkipped) {
  sim::faults.preempt = 0;  // An exit also waits for a removal that is already in flight.
  const auto time_to_exit = [&](const std::vector<std::string>& keys, bool has_timed_out_before) {
    sim::Time destroyed_at{};
    sim::Process([&] {
      const mcl::MemcachedClient own = new_client();
      mcl::LockSet earlier(own, {key_at(servers[0], "a"), key_at(servers[0], "b")});
      mcl::LockSet set(own, keys);
      if (has_timed_out_before) earlier.lock();
      set.lock();
      servers[0].pause(1'700ms);
      earlier = mcl::LockSet(own, keys);
      set = mcl::LockSet(own, keys);
      destroyed_at = sim::now();
    }).join();
    const sim::Time elapsed = sim::now() - destroyed_at;
    sim::sleep(1min);
    return elapsed;
  };
  const std::vector keys{key_at(servers[0], "c"), key_at(servers[0], "d")};
  EXPECT_TRUE(sim::is_within(time_to_exit(keys, true), 650ms, 1s));
  EXPECT_TRUE(sim::is_within(time_to_exit(keys, false), 0ms, 400ms));
  EXPECT_TRUE(sim::is_within(time_to_exit({keys[0]}, true), 0ms, 400ms));
}

/// Processes that destroy sets while the first server hangs, and then exit.
class ExitAfterSkippedReleases : public HangingServer {
 protected:
  struct Workload {
    int threads = 1;
    int sets_per_thread = 8;
    bool begins_with_failed_acquire = false;
  };

  /// Returns the time from the start of the stall to the end of the process.
  sim::Time time_to_exit(
      Workload workload, const std::function<void()>& before_exit = [] {}) {
    sim::Time stalled_at{};
    sim::Process([&] {
      const mcl::MemcachedClient own = new_client();
      std::vector<std::vector<mcl::LockSet>> sets(static_cast<std::size_t>(workload.threads));
      for (std::vector<mcl::LockSet>& of_thread : sets) {
        for (int count = 0; count < workload.sets_per_thread; ++count)
          of_thread.emplace_back(own, std::vector{new_key(), new_key()}, long_lease).lock();
      }
      sim::sleep(400ms);
      servers[0].pause(stall);
      stalled_at = sim::now();
      if (workload.begins_with_failed_acquire) {
        EXPECT_THROW((void)mcl::Lock(own, bad).try_lock(), mcl::Unavailable);
      }
      const sim::Time destruction_began_at = sim::now();
      {
        std::vector<std::jthread> threads;
        threads.reserve(sets.size());
        for (std::vector<mcl::LockSet>& of_thread : sets)
          threads.emplace_back([&of_thread] { of_thread.clear(); });
      }
      EXPECT_LT(sim::now() - destruction_began_at, 1'200ms);
      before_exit();
    }).join();
    return sim::now() - stalled_at;
  }
  std::string new_key() {
    return keys.emplace_back(key_at(servers[0], std::to_string(keys.size()) + "/"));
  }

  const mcl::LockOptions long_lease{.timeout = 30s};
  sim::Time stall = 10min;
  std::vector<std::string> keys;
};

TEST_F(ExitAfterSkippedReleases, FreesAllKeysIfTheStallEndsWithinTheSavedTime) {
  stall = sim::between(2'500ms, 7'500ms);
  EXPECT_TRUE(sim::is_within(time_to_exit({}), stall, stall + 400ms));
  EXPECT_TRUE(mcl::LockSet(client, keys).try_lock());
}

TEST_F(ExitAfterSkippedReleases, DoesNotWaitForTheCleanupOfAFailedAcquire) {
  mcl::Lock holder(client, bad, long_lease);  // The acquire never stores its entry.
  holder.lock();
  stall = 3'500ms;
  EXPECT_TRUE(
      sim::is_within(time_to_exit({.begins_with_failed_acquire = true}), stall, stall + 400ms));
}

TEST_F(ExitAfterSkippedReleases, WaitsOneTimeoutPerSetOfOneThread) {
  EXPECT_TRUE(sim::is_within(time_to_exit({.threads = 4, .sets_per_thread = 5}), 5s, 6'700ms));
}

TEST_F(ExitAfterSkippedReleases, WaitsAtMostAMinute) {
  EXPECT_TRUE(sim::is_within(time_to_exit({.sets_per_thread = 90}), 61s, 63s));
}

TEST_F(ExitAfterSkippedReleases, DoesNotWaitOnceTheSavedTimeHasPassed) {
  EXPECT_TRUE(sim::is_within(time_to_exit({}, [] { sim::sleep(10s); }), 11s, 12'500ms));
}

TEST_F(ExitAfterSkippedReleases, DoesNotWaitForAServerThatRefusesConnections) {
  EXPECT_TRUE(sim::is_within(time_to_exit({}, [&] { servers[0].stop(); }), 1s, 2'500ms));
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
