// A strict level inside a ZLock of the same key keeps its own restart guard.
#include <array>
#include <mutex>

#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"
#include "three_servers.hpp"

namespace inner_guard_test {
namespace {

/// The parameter is the outer `timeout`: a lease that grows, and one that does not.
class InnerGuard : public testing::TestWithParam<int> {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address(), {.restart_window = only_pausing.restart_window,
                                                   .observer = std::make_shared<Recorder>()});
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
  /// The client then knows of an earlier lease, and so waits for the whole guard.
  void lose_memory_after_use() {
    write(client, 1ms);
    sim::sleep(2s);
    lose_memory();
  }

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
  lose_memory_after_use();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { write(client, 1ms); }), 30s, 32s));
}

TEST_P(InnerGuard, OutranksAWeakerGuardOfTheOuterCall) {
  using enum mcl::RestartGuard;
  const auto time_of_rlock = [&](mcl::RestartGuard guard) {
    return sim::time_of(mcl::with_rlock(client, "key", [] {}, {.restart_guard = guard}));
  };
  for (const mcl::RestartGuard outer_guard : {off, pause}) {
    lose_memory_after_use();
    const auto outer = [&](const mcl::Lease& lease) {
      EXPECT_LT(time_of_rlock(pause), 10ms);
      EXPECT_TRUE(sim::is_within(time_of_rlock(known), 27s, 30s));
      EXPECT_TRUE(lease.owns_lock());
    };
    mcl::with_zlock<Conflict>(client, "key", outer,
                              {.timeout = GetParam() * 1ms, .restart_guard = outer_guard})();
  }
}

TEST_P(InnerGuard, IsNotObservedTwice) {
  const auto outer = [&] {
    mcl::with_rlock(client, "key", [&] {
      server.restart();
      sim::sleep(3s);
      EXPECT_LT(sim::time_of(mcl::with_rlock(client, "key", [] {})), 10ms);
    })();
  };
  mcl::with_zlock<Conflict>(client, "key", outer, {.restart_guard = mcl::RestartGuard::pause})();
}

TEST_P(InnerGuard, KeepsAnOuterLeaseThatWasRestored) {
  const auto outer = [&](const mcl::Lease& lease) {
    server.restart();
    sim::sleep(sim::between(1ms, 3s));
    mcl::with_rlock(client, "key", [] {})();
    EXPECT_TRUE(lease.owns_lock());
  };
  mcl::with_zlock<Conflict>(client, "key", outer, {.restart_guard = mcl::RestartGuard::pause})();
}

TEST_P(InnerGuard, DoesNotDeadlockWithARowThatTheOuterFunctionHolds) {
  lose_memory_after_use();
  std::mutex row;
  const auto update = [&] {
    const std::lock_guard locked(row);
    mcl::with_rlock(client, "key", [] {})();
  };
  const auto write_concurrently = [&] {
    std::array<std::jthread, 4> writers;
    for (std::jthread& writer : writers) {
      writer = std::jthread(mcl::with_zlock<Conflict>(client, "key", update, GetParam() * 1ms));
      sim::sleep(100ms);
    }
  };
  EXPECT_TRUE(sim::is_within(sim::time_of(write_concurrently), 30s, 32s));
}

TEST_P(InnerGuard, NeedsNoSecondPauseInAVisibleLeaseAndKeepsItsToken) {
  server.restart();
  mcl::ZLock<Conflict> outer(client, "key", {.timeout = GetParam() * 1ms});
  outer.lock();
  mcl::RLock inner(client, "key");
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(inner.try_lock()); }), 10ms);
  EXPECT_EQ(inner.fencing_token(), outer.fencing_token());
  EXPECT_NE(server.get("memcachedlock:^granted"), "");
}

TEST_P(InnerGuard, KeepsAVisibleLeaseForTheWholeGuard) {
  lose_memory_after_use();
  mcl::ZLock<Conflict> outer(client, "key", {.timeout = GetParam() * 1ms});
  outer.lock();
  EXPECT_GT(sim::time_of(mcl::with_rlock(
                client, "key", [] {}, 30s)),
            28s);  // The outer lock has waited for the first 1.5 s.
  EXPECT_TRUE(outer.owns_lock());
}

TEST_P(InnerGuard, ExtendsNoLeaseForALevelThatDoesNotWait) {
  lose_memory_after_use();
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

TEST_P(InnerGuard, RetriesThroughAnOutageThatOutlastsTheOuterLease) {
  const auto inner = mcl::with_rlock(
      client, "key", [](const mcl::Lease& lease) { EXPECT_TRUE(lease.owns_lock()); },
      {.on_unavailable = mcl::OnUnavailable::retry});
  inner();
  for (const auto work : {0ms, 350ms}) {
    const auto outer = [&] {
      sim::sleep(work);
      server.pause(40s);
      EXPECT_GT(sim::time_of(inner), 39s);
    };
    EXPECT_NO_THROW(mcl::with_zlock<Conflict>(client, "key", outer, GetParam() * 1ms)());
    sim::sleep(5s);
  }
}

TEST_P(InnerGuard, KeepsAnEarlierVisibleLeaseAfterGivingWay) {
  lose_memory_after_use();
  mcl::ZLock<Conflict> visible(client, "visible", {.timeout = GetParam() * 1ms});
  visible.lock();
  const auto inner =
      mcl::with_rlock(client, "key", [] {}, {.restart_guard = mcl::RestartGuard::pause});
  mcl::with_zlock<Conflict>(client, "key", inner, GetParam() * 1ms)();
  EXPECT_TRUE(visible.owns_lock());
}

TEST_P(InnerGuard, LetsATryLockSitThePauseOut) {
  sim::faults.latency = 2ms;

  // At one of these times, the pause ends during the extension of the outer lease.
  for (auto begin = 1'440ms; begin < 1'500ms; begin += 2ms) {
    sim::Server started;
    started.restart();
    const mcl::MemcachedClient own(started.address(), only_pausing);
    mcl::with_zlock<Conflict>(own, "other", [] {})();
    sim::sleep(begin);
    const auto outer = [&] { EXPECT_TRUE(mcl::RLock(own, "key").try_lock()); };
    mcl::with_zlock<Conflict>(own, "key", outer, GetParam() * 1ms)();
  }
}

/// Only the first server loses its memory. The client knows of earlier leases.
class InnerGuardAtOneServer : public ThreeServers, public testing::WithParamInterface<int> {
 protected:
  InnerGuardAtOneServer() {
    for (const std::string& key : {guarded, after}) lock_strictly(key);
  }

  void flush() const { (void)flushed.ask("flush_all"); }
  void lock_strictly(const std::string& key) const {
    mcl::with_rlock(client, key, [] {}, {.renew = false})();
  }
  void under_set(const std::vector<std::string>& keys, const std::function<void()>& work) const {
    const auto keys_of_call = [&] { return keys; };
    mcl::with_zlock<Conflict>(client, keys_of_call, work, GetParam() * 1ms)();
  }

  const sim::Server& flushed = servers[0];
  const sim::Server& healthy = servers[1];
  const std::string before = key_at(healthy, "a");
  const std::string guarded = key_at(flushed, "b");
  const std::string after = key_at(healthy, "c");
};
INSTANTIATE_TEST_SUITE_P(Timeouts, InnerGuardAtOneServer, testing::Values(30'000, 500));

TEST_P(InnerGuardAtOneServer, KeepsAKeyOfTheSetThatWasSeenBefore) {
  sim::sleep(2s);
  flush();
  EXPECT_NO_THROW(under_set({before, guarded}, [&] {
    lock_strictly(before);
    lock_strictly(guarded);
    lock_strictly(before);
  }));
}

TEST_P(InnerGuardAtOneServer, CostsNoKeyOfTheSetWheneverTheFlushComes) {
  const std::string other = sim::chance(0.5) ? after : key_at(flushed, "c");
  sim::sleep(2s);
  EXPECT_NO_THROW(under_set({guarded, other}, [&] {
    sim::sleep(sim::between(1ms, 200ms));
    flush();
    sim::sleep(sim::between(1ms, 200ms));
    lock_strictly(guarded);
    lock_strictly(other);
  }));
}

TEST_P(InnerGuardAtOneServer, KeepsItsKeyWhileItHoldsALaterOne) {
  flush();
  const auto request = [&] {
    const mcl::MemcachedClient own(list, only_pausing);
    const auto inner = mcl::with_rlock(own, guarded, [] {});
    const auto middle = [&] {
      if (sim::chance(0.3)) return mcl::with_rlock(own, after, inner)();
      mcl::Lock lock(own, after);
      lock.lock();
      std::optional<mcl::Lock> moved;
      if (sim::chance(0.5)) moved.emplace(std::move(lock));
      inner();
    };
    EXPECT_NO_THROW(mcl::with_zlock<Conflict>(own, guarded, middle, GetParam() * 1ms)());
  };
  const sim::Process first(request);
  sim::sleep(300ms);
  EXPECT_LT(sim::time_of([&] { sim::Process(request).join(); }), 4s);
  first.join();
}

// A rival that got `before` could wait for the visible lock, while the owner waits for the rival.
TEST_P(InnerGuardAtOneServer, KeepsAnUnseenLeaseThatPrecedesAVisibleLock) {
  flush();
  const auto is_free = [&](const std::string& key) {
    return mcl::Lock(client, key, {.restart_guard = mcl::RestartGuard::off}).try_lock();
  };
  const std::jthread rival([&] {
    sim::sleep(300ms);
    EXPECT_TRUE(is_free(guarded));
    EXPECT_FALSE(is_free(before));
  });
  const auto inner =
      mcl::with_rlock(client, guarded, [] {}, {.restart_guard = mcl::RestartGuard::pause});
  under_set({before}, mcl::with_lock(client, after, [&] { under_set({guarded}, inner); }));
}

TEST_P(InnerGuardAtOneServer, KeepsWritersOfTheSetWaitingUntilTheGuardEnds) {
  flush();
  std::vector<std::jthread> writers;
  const auto write = [&] {
    const auto time = sim::time_of([&] { under_set({guarded, after}, [] { sim::sleep(5ms); }); });
    EXPECT_TRUE(sim::is_within(time, 28s, 32s));
  };
  EXPECT_NO_THROW(under_set({guarded, after}, [&] {
    for (int count = 0; count < 3; ++count) writers.emplace_back(write);
    sim::sleep(50ms);
    lock_strictly(guarded);
    lock_strictly(after);
  }));
}

TEST_P(InnerGuardAtOneServer, RetriesASetThroughAnOutageThatOutlastsTheOuterLeases) {
  const std::string neighbor = key_at(flushed, "c");
  for (const std::string& other : {before, after, neighbor}) {
    for (const auto work : {0ms, 350ms}) {
      std::vector keys{guarded, other};
      const auto inner = mcl::with_rlock(
          client, [&] { return keys; },
          [](const mcl::Lease& lease) { EXPECT_TRUE(lease.owns_lock()); },
          {.renew = false, .on_unavailable = mcl::OnUnavailable::retry});
      const auto outer = [&] {
        sim::sleep(work);
        servers[0].pause(40s);
        EXPECT_GT(sim::time_of(inner), 39s);
      };
      EXPECT_NO_THROW(under_set(keys, outer)) << other << ' ' << work.count();
      sim::sleep(1min);
    }
  }
}

// Waiting for the expired key again could deadlock with a row that the outer function holds.
TEST_P(InnerGuardAtOneServer, ReportsAnOuterLeaseThatExpiresDuringTheGuardOfAnotherKey) {
  sim::sleep(2s);
  flush();
  std::vector keys{guarded, after};
  const auto inner = mcl::with_rlock(
      client, [&] { return keys; }, [] {});
  const auto outer = mcl::with_zlock<Conflict>(client, after, inner, {.timeout = 5s});
  EXPECT_THROW(outer(), mcl::LeaseLost);
}

TEST_P(InnerGuardAtOneServer, AcquiresALostKeyAnewAlthoughItHoldsALaterOne) {
  const std::string other = key_at(flushed, "d");
  sim::sleep(2s);
  const auto inner = [&] {
    sim::sleep(sim::chance(0.5) ? 10ms : 350ms);
    flush();
    under_set({other}, [] {});  // the client learns of the flush
    lock_strictly(guarded);
  };
  EXPECT_NO_THROW(under_set({guarded}, mcl::with_lock(client, after, inner, {.renew = true})));
}

// Fault: a thread stalls while it enters a lease, which another thread of its owner gives up.
// Promise: it does not work without the key.
TEST_P(InnerGuardAtOneServer, GivesUpNoEntryThatAnotherThreadReliesOn) {
  const auto owner = mcl::OwnerId::unique();
  const mcl::ZLockOptions options{.timeout = GetParam() * 1ms, .owner = owner};
  const mcl::LockOptions pausing{.owner = owner, .restart_guard = mcl::RestartGuard::pause};
  const auto give_way = mcl::with_zlock<Conflict>(
      client, guarded, [&] { EXPECT_TRUE(mcl::RLock(client, guarded, pausing).try_lock()); },
      options);

  for (int step = 1; step < 160; ++step) {
    const auto work = [&] {
      sim::sleep(20ms);
      EXPECT_FALSE(mcl::Lock(client, after).try_lock()) << step;
    };
    const auto enter = [&] {
      sim::stall_at_step(step, 100ms);
      try {
        mcl::with_rlock(client, after, work, {.renew = false, .owner = owner})();
      } catch (const mcl::LeaseLost&) {
        sim::count("a lease was given up while a level entered it");
      }
    };
    flush();
    const std::jthread other(mcl::with_zlock<Conflict>(client, after, enter, options));
    sim::sleep(10ms);
    give_way();
  }
}

}  // namespace
}  // namespace inner_guard_test
