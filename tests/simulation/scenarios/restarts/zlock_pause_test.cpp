// Which calls of a ZLock with the default options wait for the restart pause.
#include <array>
#include <functional>
#include <memcachedlock/with_lockable.hpp>
#include <mutex>
#include <stop_token>
#include <string>
#include <thread>
#include <vector>

#include "scenario.hpp"

namespace zlock_pause_test {
namespace {

struct Conflict {};
using Client = mcl::MemcachedClient;

class ZLockPause : public testing::Test {
 protected:
  static sim::Time time_of_plain_call(const Client& caller) {
    return sim::time_of(mcl::with_zlock<Conflict>(caller, "key", [] {}));
  }
  /// Returns the token that the function has seen, which is empty if it ran unlocked.
  static mcl::FencingToken token_of_call(const Client& caller) {
    const auto token = [](const mcl::Lease& lease) { return lease.fencing_token(); };
    return mcl::with_zlock<Conflict>(caller, "key", token, {.max_wait = 100ms})();
  }
  void use_the_server() const {
    for (int call = 0; call < 3; ++call) {
      time_of_plain_call(client);
      sim::sleep(21s);
    }
  }

  sim::Server server;
  const Client client{server.address()};
};

TEST_F(ZLockPause, DelaysAVisibleTokenAndThenLocks) {
  use_the_server();
  server.restart();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(token_of_call(client)); }), 2s, 2100ms));
}

TEST_F(ZLockPause, DelaysATokenThatANestedCallExposes) {
  use_the_server();
  server.restart();
  mcl::with_zlock<Conflict>(client, "key", [&] {
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(token_of_call(client)); }), 1900ms, 2100ms));
  })();
}

TEST_F(ZLockPause, DelaysANewClientOnlyOnce) {
  server.restart();
  EXPECT_TRUE(sim::is_within(time_of_plain_call(client), 2s, 2100ms));
  EXPECT_LT(time_of_plain_call(client), 10ms);
}

TEST_F(ZLockPause, SparesPlainCallsIfOnlyZLocksAreInUse) {
  (void)token_of_call(client);
  use_the_server();
  server.restart();
  EXPECT_LT(time_of_plain_call(client), 100ms);
}

TEST_F(ZLockPause, DoesNotApplyInBestEffortMode) {
  server.restart();
  EXPECT_LT(time_of_plain_call(Client(server.address(), {.best_effort = true})), 100ms);
}

TEST_F(ZLockPause, LetsAHolderRestoreItsLock) {
  bool is_working = false;
  const sim::Process holder([&] {
    const auto work = [&] {
      is_working = true;
      sim::sleep(2min);
      is_working = false;
    };
    sim::sleep(10s);
    EXPECT_NO_THROW(mcl::with_lock(Client(server.address()), "held", work)());
  });
  use_the_server();
  holder.pause();
  server.restart();
  const std::jthread slow_holder([&] {
    sim::sleep(500ms);
    holder.resume();
  });
  mcl::with_zlock<Conflict>(client, "held", [&] { EXPECT_FALSE(is_working); })();
}

TEST_F(ZLockPause, IsNotProlongedByRepeatedFlushes) {
  use_the_server();
  const std::jthread flusher([&] {
    for (int flush = 0; flush < 30; ++flush) {
      (void)server.ask("flush_all");
      sim::sleep(700ms);
    }
  });
  sim::sleep(1ms);
  for (int call = 0; call < 3; ++call)
    EXPECT_LT(sim::time_of([&] { EXPECT_FALSE(token_of_call(client)); }), 2100ms);

  const std::vector<std::string> keys{"a", "b", "c"};
  EXPECT_LT(sim::time_of(mcl::with_zlock<Conflict>(client, keys, [](const mcl::Lease&) {})), 2100ms);

  mcl::ZLock<Conflict> fail_closed(client, "key", {.on_unavailable = mcl::OnUnavailable::fail});
  const std::lock_guard held(fail_closed);
  EXPECT_TRUE(fail_closed.fencing_token());
}

TEST_F(ZLockPause, IsNotProlongedByARestartThatDelayedNoCall) {
  use_the_server();
  server.restart();
  time_of_plain_call(client);  // The client sees this generation only during its pause.
  sim::sleep(3s);
  server.restart();
  EXPECT_TRUE(token_of_call(client));
}

TEST_F(ZLockPause, KeepsTheLeaseOfAnEnclosingCall) {
  const sim::Server other;
  const auto outer = [&](const mcl::Lease& lease) {
    server.restart();
    EXPECT_GT(time_of_plain_call(client), 1s);
    EXPECT_TRUE(lease.owns_lock());
  };
  mcl::with_zlock<Conflict>(Client(other.address()), "outer", outer, 1s)();
}

TEST_F(ZLockPause, DoesNotTimeOutConcurrentCalls) {
  server.restart();
  const std::jthread patient(mcl::with_zlock<Conflict>(client, "key", [] {}));
  sim::sleep(100ms);
  std::vector<std::jthread> callers(5);
  for (std::jthread& caller : callers) {
    caller = std::jthread([&] { EXPECT_TRUE(token_of_call(client)); });
    sim::sleep(100ms);
  }
}

TEST_F(ZLockPause, EndsAtADeadline) {
  server.restart();
  const auto call = mcl::with_zlock<Conflict>(client, "key", [] {});
  const auto deadline = std::chrono::steady_clock::now() + 500ms;
  EXPECT_LT(sim::time_of([&] { EXPECT_THROW(call.with_deadline(deadline)(), mcl::TimedOut); }), 600ms);
}

TEST_F(ZLockPause, EndsAtADeadlineThatFollowsTheWaitTimeout) {
  const auto expect_time_out = [&](const auto& call) {
    server.restart();
    const auto deadline = std::chrono::steady_clock::now() + 500ms;
    const auto attempt = [&] { EXPECT_THROW(call(deadline), mcl::TimedOut); };
    EXPECT_TRUE(sim::is_within(sim::time_of(attempt), 500ms, 510ms));
  };
  const auto work = [](const mcl::Lease& /*lease*/) {};
  const auto save = mcl::with_zlock<Conflict>(client, "key", work, {.max_wait = 200ms});
  expect_time_out([&](auto deadline) { save.with_deadline(deadline)(); });
  expect_time_out([&](auto deadline) { (void)save.with_deadline(deadline).try_call(); });

  const auto in_transaction =
      mcl::with_zlock<Conflict>(client, "key", work, {.transaction = mcl::Transaction::outside});
  expect_time_out([&](auto deadline) { in_transaction.with_deadline(deadline)(); });
  expect_time_out([&](auto deadline) { (void)in_transaction.with_deadline(deadline).try_call(); });

  const auto make_lock = [&](const std::string& key) {
    return mcl::Lock(client, key, {.restart_guard = mcl::RestartGuard::pause});
  };
  const auto job = mcl::with_lockable(make_lock, [] { return "key"; }, [] {}, 200ms);
  expect_time_out([&](auto deadline) { job.with_deadline(deadline)(); });
  expect_time_out([&](auto deadline) { (void)job.with_deadline(deadline).try_call(); });
}

TEST_F(ZLockPause, IgnoresTheWaitTimeoutIfItEndsBeforeTheDeadline) {
  const auto save = mcl::with_zlock<Conflict>(
      client, "key", [](const mcl::Lease& lease) { return lease.owns_lock(); },
      {.max_wait = 200ms});
  server.restart();
  EXPECT_TRUE(save.with_deadline(std::chrono::steady_clock::now() + 3s)());
  server.restart();
  EXPECT_EQ(save.with_deadline(std::chrono::steady_clock::now() + 3s).try_call(), true);
}

class ZLockInCallback : public ZLockPause {
 protected:
  /// Restarts the server, and runs `callback` on a background thread during the restart pause.
  void after_restart(const std::function<void()>& callback) {
    mcl::ZLock<Conflict> job(client, "job", {.timeout = 3s, .renew = true});
    job.lock();
    bool has_run = false;
    const std::stop_callback on_loss(job.lost(), [&] {
      sim::sleep(500ms);  // Other holders restore their locks in the meantime.
      EXPECT_LT(sim::time_of(callback), 100ms);
      has_run = true;
    });
    server.restart();
    sim::await([&] { return has_run; });
  }
};

TEST_F(ZLockInCallback, RunsUnlockedIfOnlyThePauseBlocksIt) {
  after_restart([&] {
    EXPECT_FALSE(token_of_call(client));
    EXPECT_EQ(server.get("memcachedlock:key"), "");
  });
}

TEST_F(ZLockInCallback, RunsInsideAPlainCallThatHasSkippedThePause) {
  use_the_server();
  after_restart([&] {
    mcl::with_zlock<Conflict>(client, "key", [&] {
      EXPECT_NE(server.get("memcachedlock:key"), "");
      EXPECT_FALSE(token_of_call(client));
    })();
  });
}

TEST_F(ZLockInCallback, ThrowsIfItsKeyIsHeld) {
  mcl::Lock holder(Client(server.address()), "key");
  holder.lock();
  after_restart([&] { EXPECT_THROW((void)token_of_call(client), mcl::WouldDeadlock); });
  EXPECT_TRUE(holder.owns_lock());
}

TEST_F(ZLockInCallback, ThrowsIfItFailsClosedOrWaitsForTheRestartGuard) {
  after_restart([&] {
    mcl::ZLock<Conflict> fail_closed(client, "key", {.on_unavailable = mcl::OnUnavailable::fail});
    EXPECT_THROW(fail_closed.lock(), mcl::WouldDeadlock);
    mcl::ZLock<Conflict> guarded(client, "key", {.restart_guard = mcl::RestartGuard::strict});
    EXPECT_THROW(guarded.lock(), mcl::WouldDeadlock);
  });
}

TEST_F(ZLockPause, OverlapsForTheServersOfASet) {
  std::array<sim::Server, 5> servers;
  std::string list = server.address();
  for (const sim::Server& other : servers) list += ',' + other.address();
  std::vector<std::string> keys(40);
  for (int number = 0; std::string& key : keys) key = std::to_string(number++);
  const auto call = mcl::with_zlock<Conflict>(Client(list), keys, [&](const mcl::Lease& lease) {
    for (const std::string& key : keys) EXPECT_TRUE(lease.fencing_token(key));
  });
  call();
  for (sim::Server& other : servers) other.restart();
  EXPECT_TRUE(sim::is_within(sim::time_of(call), 2s, 3s));
}

TEST_F(ZLockPause, AppliesToACallThatWasWaitingBeforeItsClientSawAGrant) {
  use_the_server();
  bool is_working = false;
  const sim::Process holder([&] {
    const auto work = [&] {
      is_working = true;
      sim::sleep(3min);
      is_working = false;
    };
    EXPECT_NO_THROW(mcl::with_lock(Client(server.address()), "held", work)());
  });
  time_of_plain_call(client);
  sim::await([&] { return is_working; });
  const std::jthread waiter(mcl::with_zlock<Conflict>(client, "held", [&] { EXPECT_FALSE(is_working); }));
  use_the_server();
  holder.pause();
  server.restart();
  sim::sleep(1s);
  holder.resume();
}

// Each token comes from a new process, whose wall clock is wrong by up to 3 s.
TEST(CrashLoop, KeepsTokensRising) {
  sim::Server server({.is_in_container = true, .is_unused = true});
  sim::sleep(sim::between(1ms, 1h));
  mcl::FencingToken highest;
  const auto check_next_token = [&] {
    mcl::ZLock<Conflict> lock(Client(server.address()), "key");
    const std::lock_guard held(lock);
    EXPECT_GT(lock.fencing_token(), highest);
    highest = lock.fencing_token();
  };
  for (int round = 0; round < 30; ++round) {
    sim::Process(check_next_token, {.wall = sim::between(1ms, 6s) - 3s}).join();
    if (sim::chance(0.3)) sim::sleep(sim::between(1ms, 3s));
    sim::chance(0.5) ? server.restart() : (void)server.ask("flush_all");
  }
}

}  // namespace
}  // namespace zlock_pause_test
