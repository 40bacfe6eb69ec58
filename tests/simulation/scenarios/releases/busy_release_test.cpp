// While all connections are in use, a release shares its round trip, and still learns its outcome.
#include <deque>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace busy_release_test {
namespace {

constexpr auto round_trip = 10ms;

/// Other threads keep the only connection busy, so a request first waits for the one in flight.
class BusyRelease : public testing::Test {
 protected:
  BusyRelease() {
    warm_up(client);
    server.host().lag = round_trip;
    for (int thread = 0; thread < 3; ++thread) {
      threads.emplace_back([this](const std::stop_token& stop) {
        while (!stop.stop_requested()) (void)mcl::inspect(client, "other");
      });
    }
    lock.lock();
  }
  /// Closes the connection that next executes a `cas`, before its reply leaves.
  void lose_next_reply() {
    server.after_command = [this](std::string_view command, std::string_view /*key*/) {
      if (command != "cas") return;
      server.after_command = nullptr;
      server.lets_pass = [this](const sim::Host&) { return std::exchange(has_lost_reply, true); };
    };
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address(), {.connections = 1, .notify = false}};
  mcl::Lock lock{client, "key", {.renew = false, .restart_guard = mcl::RestartGuard::off}};
  bool has_lost_reply = false;
  std::deque<std::jthread> threads;
};

TEST_F(BusyRelease, TakesOneRoundTripAndFreesTheKeyBeforeItReturns) {
  const sim::Time time = sim::time_of([&] { EXPECT_EQ(lock.release(), mcl::Release::released); });
  EXPECT_TRUE(sim::is_within(time, round_trip, 25ms));
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_F(BusyRelease, TakesOneRoundTripOnAnEventLoop) {
  ASSERT_EQ(lock.release(), mcl::Release::released);
  ASSERT_TRUE(event_loop::acquire(lock).get());
  const sim::Time time =
      sim::time_of([&] { EXPECT_EQ(event_loop::release(lock).get(), mcl::Release::released); });
  EXPECT_TRUE(sim::is_within(time, round_trip, 25ms));
}

TEST_F(BusyRelease, ReportsADeletedRecord) {
  (void)server.ask("delete memcachedlock:key");
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_F(BusyRelease, ReportsALossAndSparesTheNextHolder) {
  (void)server.ask("delete memcachedlock:key");
  const sim::Process next([&] {
    mcl::with_lock(mcl::MemcachedClient(server.address()), "key", [] { sim::sleep(1s); })();
  });
  sim::sleep(500ms);
  const std::string record = server.get("memcachedlock:key");
  ASSERT_NE(record, "");
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_EQ(server.get("memcachedlock:key"), record);
}

TEST_F(BusyRelease, LetsAnUnnoticedWaiterIn) {
  const sim::Process waiter(
      [&] { mcl::with_lock(mcl::MemcachedClient(server.address()), "key", [] {})(); });
  sim::sleep(500ms);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { waiter.join(); }), 0ms, 400ms));
}

TEST_F(BusyRelease, CountsAsReleasedIfItsReplyIsLost) {
  lose_next_reply();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(has_lost_reply);
}

TEST_F(BusyRelease, CountsAsLostIfItsReplyIsLostInAFlush) {
  lose_next_reply();
  (void)server.ask("flush_all");
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_F(BusyRelease, SendsNoOldCasIdToARestartedServer) {
  threads.clear();
  mcl::LockSet set(client, {"a", "b", "c"}, {.restart_guard = mcl::RestartGuard::off});
  set.lock();
  server.restart();
  int deletions = 0;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "cas" && !key.contains('^')) ++deletions;
  };
  EXPECT_EQ(set.release(), mcl::Release::lost);
  EXPECT_EQ(deletions, 0);
  server.after_command = nullptr;
}

// A batch that fails closes its connection.
TEST_F(BusyRelease, FailsNoOtherRequestAtAFullServer) {
  server.fill_memory();
  const long connections = server.counted({"total_connections"});
  const std::jthread observer([&] {
    sim::sleep(4 * round_trip);
    EXPECT_EQ(server.counted({"total_connections"}), connections);
  });
  (void)lock.release();
}

/// Returns the average number of round trips for which a call on a free key waits.
double round_trips_per_call(int thread_count, const sim::ServerOptions& kind,
                            mcl::Protocol protocol = mcl::Protocol::text) {
  sim::Server server(kind);
  const mcl::MemcachedClient client(server.address(), {.protocol = protocol});
  const auto call = mcl::with_lock(client, std::identity(), [](const std::string&) {});
  warm_up(client);
  server.host().lag = round_trip;
  const sim::Time start = sim::now() + 200ms;
  sim::Time waited{};
  long calls = 0;
  std::deque<std::jthread> threads;
  for (int thread = 0; thread < thread_count; ++thread) {
    threads.emplace_back([&, key = std::to_string(thread)] {
      while (sim::now() < start + 250ms) {
        const sim::Time time = sim::time_of([&] { call(key); });
        if (sim::now() - time < start) continue;
        waited += time;
        ++calls;
      }
    });
  }
  threads.clear();
  return sim::in_seconds(waited) / sim::in_seconds(calls * round_trip);
}

TEST(ManyThreads, NeedAboutTwoRoundTripsPerCallAtAnyServer) {
  for (const int threads : {1, 9, 32, 120}) {
    EXPECT_LT(round_trips_per_call(threads, {}), 3) << threads;
    EXPECT_LT(round_trips_per_call(threads, {.allows_evictions = true}), 3) << threads;
  }
}

TEST(ManyThreads, ShareTheirSeparateEvictionChecks) {
  EXPECT_LT(round_trips_per_call(120, {.allows_evictions = true}, mcl::Protocol::binary), 6.5);
}

}  // namespace
}  // namespace busy_release_test
