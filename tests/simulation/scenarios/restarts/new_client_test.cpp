// How long a client waits at a server that it has not used before (PROTOCOL.md, "Rules of
// restarts").

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"

namespace new_client_test {
namespace {

void do_nothing() {}

sim::Time time_of_first_lock(const sim::Server& server, const mcl::LockOptions& options = {}) {
  const mcl::MemcachedClient client(server.address());
  return sim::time_of(mcl::with_lock(client, "key", do_nothing, options));
}

class NewClient : public testing::Test {
 protected:
  sim::Server server{{.ip = sim::chance(0.5) ? "10.0.0.1" : "127.0.0.1", .is_unused = true}};
};

TEST_F(NewClient, WaitsForAHolderThatIsCutOffFromTheRestartedServer) {
  bool is_working = false;
  const sim::Process holder([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
    lock.lock();
    is_working = true;
    sim::await([&] { return !lock.owns_lock(); });
    is_working = false;
  });
  sim::await([&] { return is_working; });
  sim::partition(&holder.host(), &server.host());
  sim::chance(0.5) ? server.restart() : (void)server.ask("flush_all");
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server), 30s, 31s));
  EXPECT_FALSE(is_working);
}

TEST_F(NewClient, WaitsOnlyUntilTheServerHasRunForTheWindow) {
  server.restart();
  sim::sleep(20s);
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server, {.timeout = 1h}), 10s, 12'500ms));
}

TEST_F(NewClient, OnlyPausesAtTheFirstUseOfAServerThatHasRunForLonger) {
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server, {.timeout = 1h}), 2s, 2'100ms));
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server, {.timeout = 1h}), 0s, 50ms));
}

TEST_F(NewClient, CountsFromAFlushThatTheStatisticsNoLongerShow) {
  server.restart();
  sim::sleep(40s);
  (void)server.ask("flush_all");
  (void)server.ask("stats reset");
  sim::sleep(10s);
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server), 20s, 24'500ms));
}

TEST_F(NewClient, DoesNotWaitForAnOldFlushAfterAnotherClientsFirstLock) {
  (void)server.ask("flush_all");
  sim::sleep(5min);
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server), 2s, 2'100ms));
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server), 0s, 50ms));
}

// memcached -F counts a rejected flush in `cmd_flush`, but leaves `oldest` at 0. With flushes
// enabled, the same figures can also mean that a flush has run.
TEST(NewClientAfterACountedFlush, WaitsOnlyIfTheServerAllowsFlushes) {
  for (const std::string enabled : {"no", "yes"}) {
    const sim::Server server;
    (void)server.ask("flush_all");
    FaultProxy proxy(server.port());
    proxy.follow([&](std::string& request) {
      if (!request.starts_with("stats settings")) return std::string();
      request.clear();
      return "STAT oldest 0\r\nSTAT flush_enabled " + enabled + "\r\nEND\r\n";
    });
    const mcl::MemcachedClient client(proxy.address());
    const sim::Time wait = sim::time_of(mcl::with_lock(client, "key", do_nothing));
    EXPECT_EQ(wait > 2s, enabled == "yes") << enabled;
  }
}

TEST_F(NewClient, WaitsAlthoughAClientWithoutTheGuardHasLocked) {
  server.restart();
  EXPECT_TRUE(sim::is_within(
      time_of_first_lock(server, {.restart_guard = mcl::RestartGuard::pause}), 2s, 2'100ms));
  EXPECT_TRUE(sim::is_within(time_of_first_lock(server), 28'500ms, 31s));
}

TEST_F(NewClient, LogsWhyATryHasFailed) {
  server.restart();
  for (const bool is_wrapper : {false, true}) {
    const sim::Process process([&] {
      const mcl::MemcachedClient client(server.address());
      sim::standard_error().clear();
      if (is_wrapper) {
        EXPECT_THROW((void)mcl::with_lock(client, "key", do_nothing).try_call(),
                     mcl::RestartGuardTimeout);
      } else {
        EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
      }
      EXPECT_TRUE(contains(sim::standard_error(), "the restart guard delays \"key\""));
    });
  }
}

TEST_F(NewClient, SitsOutAWindowThatIsNoLongerThanThePause) {
  server.restart();
  const mcl::MemcachedClient client(server.address(), {.restart_window = 1s});
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
}

TEST_F(NewClient, SitsOutAPauseThatOutlastsTheWindow) {
  server.restart();
  sim::sleep(30'500ms);
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(server.address()), "key").try_lock());
}

TEST_F(NewClient, DoesNotAskForTheLastFlushOnceTheMetadataIsOlderThanTheWindow) {
  const mcl::LockOptions fail_open{.on_unavailable = mcl::OnUnavailable::proceed};
  (void)time_of_first_lock(server);
  sim::sleep(1min);
  server.after_command = [](std::string_view /*command*/, std::string_view argument) {
    EXPECT_NE(argument, "settings");
  };
  (void)time_of_first_lock(server, fail_open);
}

TEST_F(NewClient, WaitsForTheWindowAtALoopbackAddressAndSaysHowToShortenIt) {
  const sim::Server local({.ip = "127.0.0.2", .is_new = true});
  EXPECT_TRUE(sim::is_within(time_of_first_lock(local), 30s, 31s));
  EXPECT_TRUE(contains(sim::standard_error(), "set MEMCACHEDLOCK_RESTART_WINDOW"));
}

TEST_F(NewClient, GetsNoAdviceOnTheWindowIfItsGuardLastsForALease) {
  (void)time_of_first_lock(server, {.restart_guard = mcl::RestartGuard::strict});
  EXPECT_TRUE(contains(sim::standard_error(), "the restart guard delays"));
  EXPECT_FALSE(contains(sim::standard_error(), "MEMCACHEDLOCK_RESTART_WINDOW"));
}

TEST_F(NewClient, LetsAHealthyHolderReclaimItsLockAtAStandby) {
  sim::Server primary;
  mcl::Lock held(mcl::MemcachedClient(primary.address()), "key");
  held.lock();
  primary.stop();
  const sim::Server standby({.port = primary.port(), .is_unused = true});
  sim::Process([&] {
    EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(standby.address()), "key").try_lock());
  }).join();
  EXPECT_EQ(held.release(), mcl::Release::released);
}

}  // namespace
}  // namespace new_client_test
