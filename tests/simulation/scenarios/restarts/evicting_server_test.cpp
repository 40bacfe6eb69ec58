// A fail-closed lock checks for evictions, and refuses a server that has evicted items.
#include <deque>
#include <memcachedlock/with_lockable.hpp>
#include <mutex>
#include <thread>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "three_servers.hpp"

namespace evicting_server_test {
namespace {

void do_nothing() {}

class EvictingServer : public ThreeServers {
 protected:
  EvictingServer() : ThreeServers({.allows_evictions = true}) {}

  const std::string key = key_at(servers[0]);
};

TEST_F(EvictingServer, IsRefusedAndKeepsNoEntry) {
  servers[0].evict();
  const std::string error = message_of<mcl::ServerError>(mcl::with_lock(client, key, do_nothing));
  for (const char* const part :
       {"has evicted items", "-M", "ClientOptions::best_effort", "MEMCACHEDLOCK_BEST_EFFORT=on"})
    EXPECT_TRUE(contains(error, part));
  sim::sleep(100ms);
  EXPECT_FALSE(mcl::inspect(client, key));
  EXPECT_TRUE(mcl::Lock(client, key_at(servers[1])).try_lock());
}

TEST_F(EvictingServer, LetsAHolderRenewReenterAndReleaseButRefusesAWaiter) {
  const auto holder = mcl::with_rlock(client, key, [&] {
    servers[0].evict();
    sim::Process([&] {
      const auto waiter = mcl::with_lock(new_client(), key, do_nothing);
      EXPECT_THROW(waiter(), mcl::ServerError);
    }).join();
    sim::sleep(2min);
    mcl::with_rlock(client, key, do_nothing)();
  });
  EXPECT_NO_THROW(holder());
}

TEST_F(EvictingServer, ServesFailOpenLocksButNoFailClosedHoldInside) {
  servers[0].evict();
  mcl::RLock fail_open(client, key, {.on_unavailable = mcl::OnUnavailable::proceed});
  fail_open.lock();
  EXPECT_EQ(fail_open.release(), mcl::Release::released);
  mcl::with_zlock<Conflict>(client, key, [&] {
    EXPECT_THROW(mcl::with_rlock(client, key, do_nothing)(), mcl::ServerError);
  })();
  EXPECT_EQ(recorder->count(mcl::EventKind::proceeded_unlocked), 0);
}

TEST_F(EvictingServer, ServesBestEffortClients) {
  servers[0].evict();
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(list, {.best_effort = true}), key).try_lock());
}

TEST_F(EvictingServer, IsUsedAgainAfterARestart) {
  servers[0].evict();
  const auto call = mcl::with_lock(client, key, do_nothing);
  EXPECT_THROW(call(), mcl::ServerError);
  servers[0].restart();
  EXPECT_NO_THROW(call());
}

TEST_F(EvictingServer, IsRefusedDuringTheRestartGuard) {
  servers[0].evict();
  servers[0].ask("flush_all");
  mcl::Lock lock(client, key);
  EXPECT_THROW((void)lock.try_lock(), mcl::ServerError);
  EXPECT_THROW((void)lock.try_lock(), mcl::ServerError);
  servers[0].restart();
  sim::sleep(3s);
  EXPECT_NO_THROW(lock.lock());
}

TEST_F(EvictingServer, IsRefusedOnEitherSideOfAServerListChange) {
  for (const bool is_next_evicting : {false, true}) {
    sim::Server current({.allows_evictions = true});
    sim::Server next({.allows_evictions = true});
    const mcl::MemcachedClient own(current.address());
    const auto call = mcl::with_lock(own, "key", do_nothing);
    call();
    (void)mcl::move_servers(own, next.address(), {.part = mcl::MoveOptions::Part::begin});
    (is_next_evicting ? next : current).evict();
    EXPECT_TRUE(contains(message_of<mcl::ServerError>(call), "has evicted items"));
  }
}

TEST_F(EvictingServer, DegradesTheQuorumWithAWarning) {
  mcl::MajorityLock lock(new_client(), key);
  const std::lock_guard held(lock);
  servers[2].evict();
  sim::sleep(41s);
  EXPECT_TRUE(contains(sim::standard_error(), "cannot survive another failure"));
  EXPECT_TRUE(contains(sim::standard_error(), servers[2].address() + " has evicted items"));
}

TEST_F(EvictingServer, DoesNotCountTowardAQuorum) {
  const auto call = mcl::with_lock(client, key, do_nothing, {.majority = true});
  servers[0].evict();
  EXPECT_NO_THROW(call());
  servers[1].evict();
  EXPECT_TRUE(contains(message_of<mcl::ServerError>(call), "has evicted items"));
}

TEST_F(EvictingServer, LeavesAMajorityLockBlockedByTheRestartGuardOfAnother) {
  servers[0].evict();
  servers[1].restart();
  mcl::MajorityLock lock(client, key);
  const auto the_lock = [&](const std::string&) -> mcl::MajorityLock& { return lock; };
  const std::string error =
      message_of<mcl::RestartGuardTimeout>(mcl::with_lockable(the_lock, key, do_nothing, 2s));
  EXPECT_TRUE(contains(error, servers[1].address()));
}

TEST_F(EvictingServer, RefusesARunningClientTheLockThatWasJustEvicted) {
  for (const std::size_t at : {0U, 1U}) {
    if (at == 1) servers[at].hide_settings();
    const std::string held = key_at(servers[at]);
    mcl::with_lock(client, held, do_nothing)();
    const sim::Process holder = hold_elsewhere(held, 1h);
    servers[at].evict("memcachedlock:" + held);
    EXPECT_THROW((void)mcl::Lock(client, held).try_lock(), mcl::ServerError);
    holder.kill();
  }
}

TEST_F(EvictingServer, StaysRefusedAfterItsStatisticsAreReset) {
  const auto call = mcl::with_lock(client, key, do_nothing);
  servers[0].evict();
  EXPECT_THROW(call(), mcl::ServerError);
  servers[0].ask("stats reset");
  sim::sleep(1min);
  EXPECT_THROW(call(), mcl::ServerError);
}

TEST_F(EvictingServer, RevealsAFlushThatTheMetadataSurvives) {
  mcl::with_lock(client, key, do_nothing)();
  sim::sleep(100ms);
  servers[0].flush_except("memcachedlock:^server");
  EXPECT_FALSE(mcl::Lock(client, key).try_lock());
}

TEST_F(EvictingServer, DoesNotForgetAFlushAfterALateResponse) {
  sim::Server& server = servers[0];
  const mcl::LockOptions options{.timeout = 1s, .renew = false};
  const auto lock_other_key = mcl::with_lock(client, key_at(server, "other"), do_nothing, options);
  for (int call = 0; call < 3; ++call, sim::sleep(2s)) {
    const std::jthread second_connection(mcl::with_lock(client, key, do_nothing, options));
    lock_other_key();
  }

  // The first check predates the flush. The second one detects it, but is so slow that its acquire
  // renews the lease, and the first response arrives during that renewal.
  int checks = 0;
  server.after_command = [&](std::string_view command, std::string_view item) {
    if (command == "stats" && ++checks <= 2) sim::sleep(checks == 1 ? 700ms : 550ms);
    if (command == "append" && item.ends_with(key)) sim::sleep(300ms);
  };
  const std::jthread earlier([&] { (void)mcl::Lock(client, key_at(server, "other")).try_lock(); });
  sim::sleep(10ms);
  server.flush_except("memcachedlock:^server");
  EXPECT_FALSE(mcl::Lock(client, key, options).try_lock());
  server.after_command = nullptr;
}

TEST_F(EvictingServer, GrantsNothingIfItRestartsBeforeTheCheck) {
  const mcl::MemcachedClient binary(list,
                                    {.protocol = mcl::Protocol::binary});  // checks separately
  mcl::with_lock(binary, key, do_nothing)();
  sim::sleep(100ms);
  servers[0].host().lag = 100ms;
  const std::jthread restarter([&] {
    sim::await([&] { return !servers[0].get("memcachedlock:" + key).empty(); });
    sim::sleep(10ms);
    servers[0].restart();
  });
  EXPECT_FALSE(mcl::Lock(binary, key).try_lock());
}

/// Counts the `stats` requests that one server receives while `action` runs.
template <class Action>
int checks_during(sim::Server& server, const Action& action) {
  int checks = 0;
  server.after_command = [&](std::string_view command, std::string_view /*key*/) {
    if (command == "stats") ++checks;
  };
  action();
  server.after_command = nullptr;
  return checks;
}

class EvictionCheck : public testing::Test {
 protected:
  /// The first calls open connections and read the server's clock, which also takes `stats`.
  template <class Action>
  int checks_of(const Action& action) {
    action();
    sim::sleep(2s);
    action();
    return checks_during(server, action);
  }
  /// Returns an action in which each thread locks the key `key_of(thread)` 10 times.
  template <class KeyOf>
  auto in_threads(int count, KeyOf key_of) {
    return [this, count, key_of] {
      std::deque<std::jthread> threads;
      for (int thread = 0; thread < count; ++thread) {
        threads.emplace_back([this, own_key = key_of(thread)] {
          for (int call = 0; call < 10; ++call)
            mcl::with_lock(client, own_key, [] { sim::sleep(1ms); })();
        });
      }
    };
  }

  sim::Server server{{.allows_evictions = true}};
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(EvictionCheck, TakesOneRequestPerLockOrSet) {
  EXPECT_EQ(checks_of(mcl::with_lock(client, "key", do_nothing)), 1);
  mcl::LockSet set(client, {"a", "b", "c", "d", "e", "f"});
  EXPECT_EQ(checks_of([&] { const std::lock_guard held(set); }), 1);
}

TEST_F(EvictionCheck, IsSharedByTheThreadsOfABatch) {
  server.host().lag = 10ms;
  EXPECT_LT(checks_of(in_threads(100, [](int thread) { return std::to_string(thread); })), 300);
}

TEST_F(EvictionCheck, DelaysNoOtherThreadIfItsResponseIsLate) {
  (void)checks_of(mcl::with_lock(client, "key", do_nothing));
  server.delay_after("stats", 200ms);
  const std::jthread delayed(
      [&] { EXPECT_GE(sim::time_of(mcl::with_lock(client, "delayed", do_nothing)), 200ms); });
  sim::sleep(10ms);
  EXPECT_TRUE(sim::is_within(sim::time_of(mcl::with_lock(client, "key", do_nothing)), 0ms, 10ms));
}

TEST_F(EvictionCheck, DoesNotRenewTheKeysOfALargeSetOneByOne) {
  std::vector<std::string> keys;
  for (int index = 0; index < 1'000; ++index) keys.push_back(std::to_string(index));
  const mcl::MemcachedClient binary(server.address(), {.protocol = mcl::Protocol::binary});
  const mcl::LockOptions options{.timeout = 3'900ms};
  mcl::with_lock(binary, "first", do_nothing, options)();
  server.host().lag = 60ms;
  mcl::LockSet set(binary, keys, options);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(set.try_lock_for(10s)); }), 0s, 5s));
}

TEST_F(EvictionCheck, IsNotRepeatedAfterAHandoffBetweenThreads) {
  EXPECT_LT(checks_of(in_threads(8, [](int /*thread*/) { return std::string("key"); })), 20);
}

TEST_F(EvictionCheck, IsMadeOncePerEnclosingFailOpenLease) {
  const auto reenter = [&] {
    for (int call = 0; call < 10; ++call) mcl::with_rlock(client, "key", do_nothing)();
  };
  EXPECT_EQ(checks_of(mcl::with_zlock<Conflict>(client, "key", reenter)), 1);
}

TEST_F(EvictionCheck, IsSkippedByFailOpenLocksAndBestEffortClients) {
  EXPECT_EQ(checks_of(mcl::with_zlock<Conflict>(client, "key", do_nothing)), 0);
  const mcl::MemcachedClient best_effort(server.address(), {.best_effort = true});
  EXPECT_EQ(checks_of(mcl::with_lock(best_effort, "other", do_nothing)), 0);
}

TEST_F(EvictionCheck, DoesNotUseUpAShortLease) {
  sim::Server dedicated;
  for (sim::Server* const distant : {&server, &dedicated}) {
    warm_up(mcl::MemcachedClient(distant->address()));
    distant->host().lag = 80ms;
    mcl::Lock lock(mcl::MemcachedClient(distant->address()), "key",
                   {.timeout = 150ms, .renew = false});
    EXPECT_TRUE(lock.try_lock());
  }
}

TEST_F(EvictionCheck, DoesNotUseUpTheShortLeasesOfASet) {
  const mcl::LockOptions options{.timeout = 330ms, .renew = false};
  server.host().lag = 100ms;
  for (int call = 0; call < 3; ++call) mcl::with_lock(client, "first", do_nothing, options)();
  EXPECT_TRUE(mcl::LockSet(client, {"a", "b"}, options).try_lock_for(3s));
}

TEST_F(EvictionCheck, AcceptsAServerAgainAfterAWarmRestartWithoutEvictions) {
  FaultProxy proxy(server.port());
  const auto call = mcl::with_lock(mcl::MemcachedClient(proxy.address()), "key", do_nothing);
  server.evict();
  EXPECT_THROW(call(), mcl::ServerError);
  server.ask("stats reset");
  proxy.follow([](std::string& request) {
    if (!request.starts_with("stats settings")) return std::string();
    request.clear();
    return std::string("STAT evictions off\r\nEND\r\n");
  });
  EXPECT_NO_THROW(call());
}

TEST_F(EvictionCheck, EndsOnceTheSettingsAreAnswered) {
  sim::Server stalling;
  const auto call =
      mcl::with_lock(mcl::MemcachedClient(stalling.address(), only_pausing), "key", do_nothing);
  stalling.after_command = [](std::string_view /*command*/, std::string_view argument) {
    if (argument == "settings") sim::sleep(1min);
  };
  call();
  stalling.after_command = nullptr;
  sim::sleep(2min);
  call();
  EXPECT_EQ(checks_during(stalling, call), 0);
}

TEST_F(EvictionCheck, IsSkippedAtAServerThatCannotEvict) {
  sim::Server dedicated;
  const auto call = mcl::with_lock(mcl::MemcachedClient(dedicated.address()), "key", do_nothing);
  call();
  sim::sleep(2s);
  call();
  EXPECT_EQ(checks_during(dedicated, call), 0);
}

TEST(FlushableServer, DoesNotGrantARunningClientAFlushedLockIfTheMetadataSurvives) {
  sim::Server server({.reports_flush_enabled = true});
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
  for (const sim::Time pause : {2s, 100s}) {  // The next periodic check is then 20 s away.
    const std::lock_guard held(lock);
    sim::sleep(pause);
  }
  const sim::Process holder([&] {
    mcl::with_lock(mcl::MemcachedClient(server.address()), "key", [] { sim::sleep(10s); })();
  });
  sim::await([&] { return !server.get("memcachedlock:key").empty(); });
  sim::sleep(10ms);
  holder.pause();
  server.flush_except("memcachedlock:^server");
  EXPECT_FALSE(lock.try_lock());
  holder.kill();
}

}  // namespace
}  // namespace evicting_server_test
