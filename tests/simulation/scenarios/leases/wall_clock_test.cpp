// Wall clocks that are wrong, or are set while locks are held.
#include "scenario.hpp"
#include "support/message_of.hpp"

namespace wall_clock_test {
namespace {

/// The parameter says by how much the wall clock of the client's host is set.
class WallClock : public testing::TestWithParam<std::chrono::hours> {
 protected:
  static void set(sim::Time ahead) {
    sim::step_wall_clock(sim::this_host(), ahead - sim::this_host().clock.wall);
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

// Fault: the wall clock is set while a lock is held. Promise: leases and the restart guard take as
// long as before, and fencing tokens rise.
TEST_P(WallClock, DoesNotAffectLeases) {
  mcl::Lock lock(client, "key", {.renew = false});
  lock.lock();
  const auto token = lock.fencing_token();

  set(GetParam());
  EXPECT_TRUE(sim::is_within(lock.remaining(), 29'990ms, 30s));
  EXPECT_TRUE(lock.extend());
  EXPECT_TRUE(sim::is_within(lock.remaining(), 29'990ms, 30s));
  mcl::Lock second(client, "key");
  EXPECT_FALSE(second.try_lock());
  const sim::Time waited = sim::time_of(
      [&] { EXPECT_FALSE(second.try_lock_until(std::chrono::system_clock::now() + 1s)); });
  EXPECT_TRUE(sim::is_within(waited, 1s, 1'010ms));

  server.restart();
  const sim::Time restarted = sim::now();
  EXPECT_FALSE(second.try_lock());
  EXPECT_TRUE(lock.owns_lock());
  mcl::Lock unguarded(client, "key", {.restart_guard = mcl::RestartGuard::off});
  ASSERT_TRUE(unguarded.try_lock());
  EXPECT_LT(token, unguarded.fencing_token());
  unguarded.unlock();
  set(0s);
  second.lock();
  EXPECT_TRUE(sim::is_within(sim::now() - restarted, 30s, 33'500ms));
}

// Fault: a holder renews its lease on a host whose clock is wrong. Promise: inspect() shows how
// long the lock has been held, by the server's clock.
TEST_P(WallClock, OfAHolderIsNotBelieved) {
  set(GetParam());
  mcl::Lock lock(client, "key", {.renew = true});
  lock.lock();
  sim::sleep(1min);
  sim::Process([&] {
    const auto status = mcl::inspect(mcl::MemcachedClient(server.address()), "key");
    ASSERT_TRUE(status && status->held_for);
    EXPECT_TRUE(sim::is_within(*status->held_for, 57s, 63s));
  }).join();
}

TEST_P(WallClock, DoesNotDelayRenewals) {
  mcl::Lock lock(client, "key", {.timeout = 4s});
  lock.lock();
  sim::sleep(500ms);
  set(GetParam());
  sim::sleep(1min);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_P(WallClock, DoesNotMoveTheReportOfALoss) {
  mcl::Lock lock(client, "key", {.timeout = 4s, .renew = false});
  lock.lock();
  const std::stop_token lost = lock.lost();
  sim::sleep(500ms);
  set(GetParam());
  const sim::Time waited = sim::time_of([&] { sim::await([&] { return lost.stop_requested(); }); });
  EXPECT_TRUE(sim::is_within(waited, 3s, 3'500ms));
}

TEST_P(WallClock, DoesNotMoveTheTimeoutOfAWaitingThread) {
  mcl::Lock holder(client, "key");
  holder.lock();
  const std::jthread waiter([&] {
    const auto wait = [&] { EXPECT_FALSE(mcl::Lock(client, "key").try_lock_for(2s)); };
    EXPECT_TRUE(sim::is_within(sim::time_of(wait), 2s, 2'010ms));
  });
  sim::sleep(500ms);
  set(GetParam());
}

TEST_P(WallClock, DoesNotMoveTheEndOfAWorkersPause) {
  int runs = 0;
  const mcl::LockedWorker worker(client, "key", [&](const std::stop_token& /*stop*/) { ++runs; },
                                 {.pause = 2s});
  sim::await([&] { return runs == 1; });
  sim::sleep(500ms);
  set(GetParam());
  const sim::Time waited = sim::time_of([&] { sim::await([&] { return runs == 2; }); });
  EXPECT_TRUE(sim::is_within(waited, 1'450ms, 1'550ms));
}

TEST_P(WallClock, DoesNotProlongAnOutage) {
  mcl::Lock lock(client, "key", {.restart_guard = mcl::RestartGuard::off});
  server.stop();
  EXPECT_THROW((void)lock.try_lock(), mcl::Unavailable);
  set(GetParam());
  server.start();
  sim::sleep(200ms);
  EXPECT_TRUE(lock.try_lock());
}

INSTANTIATE_TEST_SUITE_P(, WallClock, testing::Values(24h, -24h), [](const auto& setting) {
  return setting.param > 0h ? "SetForward" : "SetBack";
});

/// Lets a process lock once per second, calls `fault` in it, and later kills it while it holds the
/// key. Returns how long the record then remains, which is what delays a client that does not wait.
sim::Time lifetime_after_crash(const sim::Server& server, sim::Clock clock,
                               const std::function<void()>& fault) {
  const auto service = [&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key", {.timeout = 10s});
    for (int second = 0; second < 10; ++second, sim::sleep(1s)) {
      if (second == 5) fault();
      lock.lock();
      (void)lock.release();
    }
    lock.lock();
    sim::this_process::kill();
  };
  sim::Process(service, clock).join();
  return sim::time_of([&] { sim::await([&] { return server.get("memcachedlock:key").empty(); }); });
}

TEST(ServersClock, ThatLostAnHourInAPausedMachineDoesNotProlongLeases) {
  const sim::Server server;
  const auto lose_an_hour = [] { sim::this_host().clock.boot += 1h; };
  EXPECT_TRUE(sim::is_within(lifetime_after_crash(server, {}, lose_an_hour), 10s, 14'500ms));
}

TEST(ServersClock, ThatIsBehindTheClientsWallClockDoesNotProlongLeases) {
  const sim::Server server;
  EXPECT_TRUE(sim::is_within(lifetime_after_crash(server, {.wall = 8s}, [] {}), 10s, 14'500ms));
}

/// The options of a server whose clock shows this day.
sim::ServerOptions started_on(std::chrono::sys_days day) {
  return {.clock = {.wall = day.time_since_epoch() - sim::Clock().since_1970()}};
}
constexpr std::chrono::sys_days past_2038 = 2039y / 1 / 1;

// Fault: a server's clock is past 2038, so the text protocol can't carry the time at which an item
// expires. Promise: locks work with relative times (TTLs).
TEST(ServersClock, MayBePast2038) {
  const sim::Server server(started_on(past_2038));
  const mcl::MemcachedClient client(server.address());
  mcl::Lock lock(client, "key", {.renew = false});
  EXPECT_TRUE(lock.try_lock());
  EXPECT_TRUE(lock.extend());
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(lock.try_lock());
  sim::sleep(30s);
  EXPECT_NE(server.get("memcachedlock:key"), "");
}

// Fault: the same, so each write of a record sets anew how long it lives. Promise: a client with a
// short lease does not shorten the longer leases in the record.
TEST(ServersClock, PastItNoLeaseIsShortenedByAnother) {
  const sim::Server server(started_on(past_2038));
  const auto client = [&] { return mcl::MemcachedClient(server.address()); };
  const auto owner = mcl::OwnerId::named("o");
  mcl::RLock holder(client(), "key", {.renew = false, .owner = owner});
  const auto outlasts = [&](std::function<void()> other_process) {
    sim::Process(std::move(other_process)).join();
    sim::sleep(holder.remaining() - 10ms);
    return holder.extend();
  };
  holder.lock();
  // Another member of the owner joins.
  EXPECT_TRUE(outlasts([&] {
    EXPECT_TRUE(
        mcl::RLock(client(), "key", {.timeout = 300ms, .renew = false, .owner = owner}).try_lock());
  }));
  // A waiter rewrites the record.
  std::string words;
  for (int i = 0; i < 60; ++i) words += " -nobody.1";
  server.ask(fmt::format("append memcachedlock:key 0 0 {}\r\n{}", words.size(), words));
  EXPECT_TRUE(outlasts([&] {
    EXPECT_FALSE(mcl::Lock(client(), "key", {.timeout = 300ms}).try_lock_for(1s));
    EXPECT_EQ(server.get("memcachedlock:key").find("nobody"), std::string::npos);
  }));
}

// Fault: the same, so waiters count a holder's lease by their own clocks. Promise: they notice its
// renewal, and do not remove it.
TEST(ServersClock, PastItARenewedLeaseIsKeptWhileOthersWait) {
  const sim::Server server(started_on(past_2038));
  mcl::Lock holder(mcl::MemcachedClient(server.address()), "key", {.renew = true});
  holder.lock();
  sim::Process([&] {
    EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(server.address()), "key").try_lock_for(90s));
  }).join();
  EXPECT_TRUE(holder.owns_lock());
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: a server's clock was never set. memcached then takes no time for past, and would keep
// released items. Promise: an error says so before anything is stored.
TEST(ServersClock, MayNotBeIn1970) {
  const sim::Server server(started_on(1970y / 1 / 5));
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
  const std::string text = message_of<mcl::ServerError>([&] { (void)lock.try_lock(); });
  EXPECT_NE(text.find("1970"), std::string::npos) << text;
  EXPECT_EQ(server.counted({"cmd_set"}), 0);
}

}  // namespace
}  // namespace wall_clock_test
