// A short fault causes a short outage.
#include <deque>

#include "newcomer.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace recovery_test {
namespace {

using mcl::OnUnavailable, mcl::RestartGuard;

class Recovery : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address());
  }
  [[nodiscard]] sim::Time time_to_lock(const mcl::LockOptions& options) const {
    return sim::time_of([&] { lock_once(mcl::Lock(client, "free", options)); });
  }
  [[nodiscard]] bool new_job_gets_key() const {
    bool got = false;
    sim::Process([&] {
      got = mcl::Lock(mcl::MemcachedClient(server.address(), only_pausing), "key").try_lock();
    }).join();
    return got;
  }
  void lose_memory() {
    if (sim::chance(0.5)) return server.restart();
    server.ask("flush_all");
  }

  sim::Server server;
  const mcl::MemcachedClient client = new_client();
};

TEST_F(Recovery, EachAcquireIsGuardedForItsOwnLease) {
  const auto guard = sim::one_of({RestartGuard::known, RestartGuard::strict});
  lock_once(mcl::Lock(client, "nightly", {.timeout = 6h}));
  sim::sleep(1min);  // a strict guard applies to a new server too
  lose_memory();
  EXPECT_TRUE(sim::is_within(time_to_lock({.timeout = 1s, .restart_guard = guard}), 30s, 31s));
  EXPECT_TRUE(sim::is_within(time_to_lock({.timeout = 50s, .restart_guard = guard}), 19s, 21s));
}

TEST_F(Recovery, TryLockGetsAFreeKeyAfterAStallAtTheEndOfThePause) {
  // The stall may come during a request, which must not time out.
  const mcl::MemcachedClient patient(server.address(),
                                     {.connect_timeout = 5s, .operation_timeout = 5s});
  server.restart();
  for (int step = 1; step < 120; ++step) {
    server.ask("flush_all");
    lock_once(mcl::Lock(patient, "other", {.restart_guard = RestartGuard::off}));
    mcl::Lock lock(patient, "free", {.restart_guard = RestartGuard::pause});
    sim::stall_at_step(step, 2s);
    EXPECT_TRUE(lock.try_lock()) << step;
  }
}

TEST_F(Recovery, TheGuardKeepsTheLockOfASuspendedHolder) {
  warm_up(client);
  bool is_held = false;
  sim::Process holder([&] {
    mcl::Lock lock(new_client(), "key", {.renew = false});
    lock.lock();
    is_held = true;
    sim::this_process::pause(29s);
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  sim::await([&] { return is_held; });
  lose_memory();
  mcl::Lock of_old_client(client, "key");
  mcl::Lock of_new_client(new_client(), "key", {.restart_guard = RestartGuard::strict});
  for (int second = 0; second < 28; ++second) {
    EXPECT_FALSE(of_old_client.try_lock_for(500ms));
    EXPECT_FALSE(of_new_client.try_lock_for(500ms));
  }
  EXPECT_EQ(server.get("memcachedlock:key"), "");  // so only the guard has refused them
  holder.join();
}

TEST_F(Recovery, ALeaseThatIsNewAfterTheGuardNeedsNone) {
  warm_up(client);
  lose_memory();
  EXPECT_GT(time_to_lock({}), 30s);
  EXPECT_LT(time_to_lock({.timeout = 6h}), 20ms);
}

TEST_F(Recovery, TheGuardsOfTwoRestartsDoNotAddUp) {
  warm_up(client);
  lose_memory();
  const std::jthread again([&] {
    sim::sleep(5s);
    lose_memory();
  });
  EXPECT_TRUE(sim::is_within(time_to_lock({}), 35s, 36'200ms));
}

TEST_F(Recovery, TakesOnlyThePauseIfAsked) {
  mcl::Lock held(client, "key", {.timeout = 6h, .restart_guard = RestartGuard::pause});
  held.lock();
  lose_memory();
  EXPECT_TRUE(
      sim::is_within(time_to_lock({.restart_guard = RestartGuard::pause}), 2s, 2'050ms));
  EXPECT_FALSE(new_job_gets_key());
  EXPECT_EQ(held.release(), mcl::Release::released);
}

// The round trip takes 50 ms, so this is as 10,000 locks at 5 ms.
TEST_F(Recovery, BringsManyLocksBackWithinThePause) {
  std::deque<mcl::Lock> locks;
  for (int number = 0; number < 1'024; ++number)
    locks.emplace_back(client, std::to_string(number), mcl::LockOptions{.renew = true}).lock();
  sim::sleep(sim::chance(0.5) ? 3s : 10s - sim::now());  // then all renewals are due
  sim::faults.latency = 17ms;
  lose_memory();
  EXPECT_TRUE(new_job_gets_key());
  sim::sleep(5s);
  EXPECT_TRUE(std::ranges::all_of(locks, &mcl::Lock::owns_lock));
}

// The clients of a process share the thread that renews leases. Here a renewal falls due in each
// round trip, so that thread is never idle.
TEST_F(Recovery, BringsALockBackWhileAnotherClientKeepsRenewing) {
  mcl::Lock held(client, "key", {.timeout = 1min});
  held.lock();
  const mcl::MemcachedClient busy = new_client();
  std::deque<mcl::Lock> others;
  for (int number = 0; number < 300; ++number) {
    const mcl::LockOptions options{.timeout = 9s, .renew = true};
    others.emplace_back(busy, std::to_string(number), options).lock();
    sim::sleep(10ms);
  }
  sim::faults.latency = 7ms;
  sim::sleep(sim::between(1s, 2s));

  lose_memory();
  EXPECT_FALSE(new_job_gets_key());
  EXPECT_TRUE(std::ranges::all_of(others, &mcl::Lock::owns_lock));
  EXPECT_EQ(held.release(), mcl::Release::released);
}

TEST_F(Recovery, BringsTheLocksOfManyClientsBackWithinThePause) {
  std::deque<mcl::Lock> locks;
  for (int number = 0; number < 30; ++number)
    locks.emplace_back(new_client(), std::to_string(number)).lock();
  sim::faults.latency = 7ms;
  sim::sleep(sim::between(2s, 3s));

  server.restart();
  EXPECT_TRUE(new_job_gets_key());  // no lock returns after this grant
  for (mcl::Lock& one : locks) EXPECT_EQ(one.release(), mcl::Release::released);
}

TEST_F(Recovery, BringsALockBackIfTheWatchGetsNoThreadOfItsOwn) {
  mcl::Lock unwatched(client, "other", {.renew = true, .restart_guard = mcl::RestartGuard::off});
  unwatched.lock();
  sim::this_host().threads_left = 0;
  mcl::Lock held(client, "key", {.renew = true});
  held.lock();

  sim::sleep(1s);
  server.restart();
  EXPECT_FALSE(new_job_gets_key());
  EXPECT_EQ(held.release(), mcl::Release::released);
}

// The renewals fit into the lease even if a new connection doubles their round trips. They would
// not fit if they shared their thread with the watches, which need most of each second.
TEST_F(Recovery, TheWatchesOfManyClientsTakeNoTurnsFromRenewals) {
  std::deque<mcl::Lock> locks;
  for (int number = 0; number < 40; ++number)
    locks
        .emplace_back(new_client(), fmt::format("other{}", number),
                      mcl::LockOptions{.renew = false})
        .lock();
  const mcl::LockOptions options{.timeout = 1s, .renew = true};
  for (int number = 0; number < 400; ++number)
    locks.emplace_back(client, std::to_string(number), options).lock();

  sim::faults.latency = 7ms;
  sim::sleep(6s);
  EXPECT_TRUE(std::ranges::all_of(locks, &mcl::Lock::owns_lock));
}

// Each client asks the server once a second, and all these requests take longer than the lease.
TEST_F(Recovery, TheWatchesOfManyClientsLeaveTimeForRenewals) {
  mcl::Lock renewed(client, "key", {.timeout = 1s, .renew = true});
  renewed.lock();
  std::deque<mcl::Lock> others;
  for (int number = 0; number < 30; ++number)
    others.emplace_back(new_client(), std::to_string(number), mcl::LockOptions{.renew = false})
        .lock();

  sim::faults.latency = 17ms;
  sim::sleep(10s);
  EXPECT_TRUE(renewed.owns_lock());
}

TEST_F(Recovery, AReleaseAssumesALossIfItsEntryIsMissingAndTheServerEnds) {
  mcl::Lock held(client, "key");
  held.lock();
  server.ask("flush_all");
  server.after_command = [&](std::string_view /*command*/, std::string_view key) {
    if (key.ends_with("^granted")) server.stop();
  };
  EXPECT_EQ(held.release(), mcl::Release::lost);
  EXPECT_FALSE(server.is_running());
}

// Fault: a flush comes between the first grant after a restart and its memo.
TEST_F(Recovery, AMemoThatAFlushOvertakesStopsNoReturn) {
  mcl::Lock held(client, "key");
  held.lock();
  server.restart();
  bool has_flushed = false;
  server.after_command = [&](std::string_view /*command*/, std::string_view key) {
    if (key.ends_with("^granted") && !std::exchange(has_flushed, true)) server.ask("flush_all");
  };
  sim::Process([&] { lock_once(mcl::Lock(new_client(), "other")); }).join();
  EXPECT_NE(server.get("memcachedlock:^granted"), "");
  EXPECT_FALSE(new_job_gets_key());
  EXPECT_EQ(held.release(), mcl::Release::released);
}

class FlushDuringRead : public Recovery {
 protected:
  /// The next response that contains the record shows the server metadata from after a flush.
  void flush_after_record_is_read() {
    server.after_command = [this](std::string_view command, std::string_view key) {
      if (!command.starts_with("get") || !key.ends_with(":key")) return;
      if (other_client || server.get("memcachedlock:key").empty()) return;
      server.ask("flush_all");
      other_client.emplace([this] { lock_once(mcl::Lock(new_client(), "other")); });
      sim::await([this] { return !server.get("memcachedlock:^server").empty(); });
    };
  }

  std::optional<sim::Process> other_client;
};

TEST_F(FlushDuringRead, OfARenewalIsDetected) {
  mcl::Lock held(client, "key");
  held.lock();
  flush_after_record_is_read();
  EXPECT_TRUE(held.extend());
  ASSERT_TRUE(other_client);
  EXPECT_FALSE(new_job_gets_key());
  EXPECT_EQ(held.release(), mcl::Release::released);
}

TEST_F(FlushDuringRead, OfAReclaimIsDetected) {
  mcl::Lock held(client, "key");
  held.lock();
  server.restart();
  flush_after_record_is_read();
  sim::await([this] { return other_client.has_value(); });
  EXPECT_FALSE(new_job_gets_key());
  EXPECT_EQ(held.release(), mcl::Release::released);
}

TEST_F(Recovery, ASetRemovesAllItsEntriesAtOnceAfterAFlush) {
  warm_up(client);
  server.ask("flush_all");
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command != "add" || !key.ends_with("^server")) return;
    EXPECT_EQ(server.get("memcachedlock:a") + server.get("memcachedlock:b"), "");
  };
  EXPECT_FALSE(mcl::LockSet(client, {"a", "b"}).try_lock());
  EXPECT_NE(server.get("memcachedlock:^server"), "");
}

// Fault: after a flush, a waiter gets the lock between the two commands of the old holder's
// release.
TEST_F(Recovery, ANewRecordIsNotTakenForARelease) {
  const mcl::LockOptions unguarded{.restart_guard = RestartGuard::off};
  mcl::Lock held(client, "key", unguarded);
  held.lock();
  const sim::Process waiter([&] {
    mcl::Lock lock(new_client(), "key", unguarded);
    lock.lock();
    sim::sleep(2s);
  });
  sim::sleep(1s);
  EXPECT_TRUE(held.extend());  // so that it knows of the waiter
  server.ask("flush_all");
  server.delay_after("append", 800ms);
  EXPECT_EQ(held.release(), mcl::Release::lost);
}

TEST_F(Recovery, TheMemoOfAnEarlierVersionEndsAllReturns) {
  mcl::Lock held(client, "key");
  held.lock();
  lose_memory();
  server.ask("add memcachedlock:^granted 0 0 1\r\n1");
  EXPECT_EQ(held.release(), mcl::Release::lost);
}

// Fault: the second home server of a move is so slow that the lease at the first one ends.
TEST_F(Recovery, AnAcquireInAMoveReturnsNoExpiredLease) {
  sim::Server next;
  warm_up(client);
  (void)mcl::move_servers(client, next.address(), {.part = mcl::MoveOptions::Part::begin});
  warm_up(client);
  server.delay_after("add", 200ms);
  next.delay_after("add", 300ms);
  mcl::Lock lock(client, "key", {.timeout = 400ms});
  lock.lock();
  EXPECT_TRUE(lock.owns_lock());
}

TEST_F(Recovery, OneThreadMakesTheFirstContactForAll) {
  for (int start = 0; start < 2; ++start) {
    server.restart();
    std::vector<std::jthread> threads;
    for (int number = 0; number < 100; ++number) {
      threads.emplace_back([this, number] {
        lock_once(
            mcl::Lock(client, std::to_string(number), {.restart_guard = RestartGuard::pause}));
      });
    }
    threads.clear();
    constexpr int of_the_check = 8;
    EXPECT_LE(server.counted({"total_connections"}), 13 + of_the_check);
  }
}

TEST_F(Recovery, WaitersThatRetryKeepTheirPlaces) {
  mcl::Lock held(client, "key");
  held.lock();
  int served = 0;
  std::deque<sim::Process> waiters;
  for (int number = 0; number < 4; ++number) {
    waiters.emplace_back([&, number] {
      mcl::Lock lock(new_client(), "key", {.on_unavailable = OnUnavailable::retry});
      lock.lock();
      EXPECT_EQ(served++, number);
      EXPECT_GT(lock.remaining(), 29s);
    });
    sim::await([&] { return sim::waiters(server) == number + 1; });
  }
  sim::sleep(10ms);  // the last waiter learns of its place
  server.pause(sim::between(2s, 8s));
  sim::sleep(10s);
  EXPECT_EQ(held.release(), mcl::Release::released);
  EXPECT_LT(sim::time_of([&] { waiters.clear(); }), 50ms);
}

TEST_F(Recovery, AThreadThatRetriesHoldsUpNoOther) {
  mcl::Lock held(client, "key");
  held.lock();
  const std::jthread patient([&](const std::stop_token& stop) {
    mcl::Lock lock(client, "key", {.on_unavailable = OnUnavailable::retry});
    EXPECT_THROW(lock.lock(stop), mcl::Cancelled);
  });
  sim::sleep(1s);
  server.stop();
  mcl::Lock other(client, "key");
  EXPECT_LT(sim::time_of([&] { EXPECT_THROW(other.lock(), mcl::Unavailable); }), 300ms);
}

TEST_F(Recovery, ThreadsThatRetryJoinTheLocalQueueAgain) {
  mcl::Lock held(client, "key");
  held.lock();
  std::vector<std::jthread> threads(20);
  for (std::jthread& one : threads) {
    one = std::jthread(
        [this] { lock_once(mcl::Lock(client, "key", {.on_unavailable = OnUnavailable::retry})); });
  }
  server.pause(3s);
  sim::sleep(5s);
  EXPECT_LE(sim::waiters(server), 1);
  held.unlock();
}

// Fault: a client stalls while it makes the server's item, over a whole epoch and a flush.
TEST_F(Recovery, AnItemThatAFlushOvertakesLowersNoToken) {
  mcl::FencingToken before;
  const sim::Process slow([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address(), {.operation_timeout = 1min}), "key");
    lock.lock();
    EXPECT_GT(lock.fencing_token(), before);
  });
  bool has_stalled = false;
  server.after_command = [&](std::string_view command, std::string_view /*key*/) {
    const bool is_next = command == "stats" && !server.get("memcachedlock:^flushes").empty();
    if (is_next && !std::exchange(has_stalled, true)) slow.pause(10s);
  };
  sim::sleep(3s);
  server.ask("flush_all");
  mcl::Lock lock(client, "key");
  lock.lock();
  before = lock.fencing_token();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  server.ask("flush_all");
  slow.join();
}

TEST_F(Recovery, AReservationThatEndsBeforeItsAnswerIsNoLoss) {
  const mcl::MemcachedClient patient(server.address(), {.operation_timeout = 1min});
  mcl::Lock lock(patient, "key", {.renew = false, .at_least = 1s});
  lock.lock();
  server.delay_after("cas", 10s);
  const std::jthread next([&] {
    sim::sleep(8s);
    EXPECT_TRUE(new_job_gets_key());
  });
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
}

TEST_F(Recovery, AWrappedCallRetries) {
  const auto call = mcl::with_lock(
      client, [] { return "key"; }, [] { return 1; },
      {.on_unavailable = OnUnavailable::retry, .max_wait = 10s});
  server.pause(15s);
  EXPECT_THROW((void)call(), mcl::Unavailable);
  EXPECT_EQ(call(), 1);
}

TEST_F(Recovery, ADailyJobKeepsItsKeyOnlyIfItEnds) {
  const mcl::LockOptions daily{.renew = true, .at_least = 2h, .max_hold = 1h};
  sim::Process([&] {
    mcl::Lock lock(new_client(), "key", daily);
    lock.lock();
    sim::this_process::kill();
  }).join();
  const sim::Process retry([&] { lock_once(mcl::Lock(new_client(), "key", daily)); });
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { retry.join(); }), 30s, 35s));
  EXPECT_NE(server.get("memcachedlock:^server").find(" 30000 "), std::string::npos)
      << "a move waits for the longest lease there";
  sim::sleep(2h - 1s);
  EXPECT_FALSE(new_job_gets_key());
  sim::sleep(15s);  // a thousandth, as clocks differ, and the rounding
  EXPECT_TRUE(new_job_gets_key());
}

TEST(EarlierLease, ThatOnlyAWitnessKnowsGuardsLaterClients) {
  sim::Server server;
  const sim::Process holder([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key",
                   {.timeout = 300s, .renew = false});
    lock.lock();
    sim::this_process::pause(300s);
  });
  sim::sleep(1s);
  const mcl::MemcachedClient witness(server.address());
  EXPECT_FALSE(mcl::Lock(witness, "key").try_lock());
  sim::sleep(3s);
  server.restart();
  EXPECT_TRUE(newcomer_gets(server.address(), "other"));
  EXPECT_FALSE(mcl::Lock(witness, "key").try_lock());
  sim::sleep(100s);
  sim::Process([&] {
    const mcl::MemcachedClient client(server.address());
    constexpr auto strict = mcl::RestartGuard::strict;
    EXPECT_TRUE(mcl::Lock(client, "other", {.restart_guard = strict}).try_lock());
    EXPECT_FALSE(mcl::Lock(client, "key", {.timeout = 300s, .restart_guard = strict}).try_lock())
        << "two holders";
  }).join();
}

}  // namespace
}  // namespace recovery_test
