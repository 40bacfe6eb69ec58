// Handshakes lets a client open one expensive connection at a time.
#include <gtest/gtest.h>
#include <sys/resource.h>

#include <set>
#include <thread>
#include <vector>

#include "connection/connection_pool.hpp"
#include "net/handshake_throttle.hpp"
#include "support/local_server.hpp"

namespace memcachedlock::detail::handshakes_test {
namespace {

using namespace std::chrono_literals;
using Priority = HandshakeThrottle::Priority;

TEST(Handshakes, RunOneAtATimeUnlessOneIsUrgent) {
  HandshakeThrottle all;
  HandshakeThrottle::Permit first = all.try_begin(Priority::normal, {});
  EXPECT_TRUE(first);
  EXPECT_FALSE(all.try_begin(Priority::normal, {}));
  HandshakeThrottle::Permit urgent = all.try_begin(Priority::urgent, {});
  first.reset();
  EXPECT_FALSE(all.try_begin(Priority::normal, {}));
  urgent.reset();
  EXPECT_TRUE(all.try_begin(Priority::normal, {}));
}

TEST(Handshakes, PauseForARandomAndGrowingTime) {
  HandshakeThrottle all;
  const auto next_pause = [&] {
    all.note_timeout({});
    EXPECT_TRUE(all.try_begin(Priority::urgent, {}));
    auto pause = 0ms;
    while (!all.try_begin(Priority::normal, Clock::time_point(pause))) pause += 10ms;
    return pause;
  };
  std::set<std::chrono::milliseconds> pauses;
  for (int count = 0; count < 100; ++count) pauses.insert(next_pause());
  EXPECT_GT(pauses.size(), 10U);
  EXPECT_GT(*pauses.rbegin(), HandshakeThrottle::max_backoff_window / 2);
  EXPECT_LE(*pauses.rbegin(), HandshakeThrottle::max_backoff_window);
  all.note_success({}, {});
  EXPECT_TRUE(all.try_begin(Priority::normal, {}));
  EXPECT_LE(next_pause(), HandshakeThrottle::initial_backoff_window);
}

TEST(Handshakes, ThatAreOptionalLeaveTimeToOtherClients) {
  HandshakeThrottle all;
  all.note_success({}, Clock::time_point(100ms));
  EXPECT_TRUE(all.try_begin(Priority::normal, Clock::time_point(100ms)));
  EXPECT_FALSE(all.try_begin(Priority::optional, Clock::time_point(899ms)));
  EXPECT_TRUE(all.try_begin(Priority::optional, Clock::time_point(900ms)));
}

TEST(Handshakes, AreSharedByThePoolsOfAServer) {
  const ServerAddress address{"/nonexistent", 0};
  const ClientOptions options;
  HandshakeThrottle all;
  ConnectionPool one(address, options, 8, &all);
  ConnectionPool other(address, options, 8, &all);
  auto first = one.borrow({Clock::now(), 0ms});
  EXPECT_TRUE(first);
  EXPECT_FALSE(one.borrow({Clock::now(), 5ms}));
  EXPECT_FALSE(other.borrow({Clock::now(), 5ms}));
  const std::jthread ending([&] { first.reset(); });
  EXPECT_TRUE(other.borrow({Clock::now(), 1min}));
}

TEST(Handshakes, ThatMustWaitExhaustThePool) {
  const ServerAddress address{"/nonexistent", 0};
  const ClientOptions options;
  HandshakeThrottle all;
  ConnectionPool pool(address, options, 8, &all);
  auto first = pool.borrow({Clock::now(), 0ms});
  std::jthread second([&] { EXPECT_TRUE(pool.borrow({Clock::now(), 1min})); });
  EXPECT_TRUE(eventually([&] { return pool.is_exhausted(); }));

  first.reset();
  second.join();
  EXPECT_FALSE(pool.is_exhausted());
}

TEST(Handshakes, AreNotRepeatedAfterAQuietPeriod) {
  const LocalServer memcached;
  const ServerAddress address{"127.0.0.1", static_cast<std::uint16_t>(memcached.port())};
  const ClientOptions options;
  const auto size_after_quiet_period = [&](HandshakeThrottle* throttle) {
    ConnectionPool pool(address, options, 8, throttle);
    std::vector<ConnectionPool::PooledConnection> burst;
    for (int count = 0; count < 2; ++count) {
      burst.push_back(pool.borrow({Clock::now(), 1min}).value());
      burst.back().begin(1min);
      burst.back().keep();
    }
    burst.clear();
    pool.borrow({Clock::now() + 2 * ConnectionPool::max_idle_time}).value().keep();
    return pool.size();
  };
  HandshakeThrottle all;
  EXPECT_EQ(size_after_quiet_period(&all), 2U);
  EXPECT_EQ(size_after_quiet_period(nullptr), 1U);
}

TEST(Handshakes, AreAwaitedWithoutPolling) {
  const ServerAddress address{"/nonexistent", 0};
  const ClientOptions options;
  HandshakeThrottle all;
  ConnectionPool pool(address, options, 8, &all);
  const std::jthread other([permit = all.try_begin(Priority::normal, {})]() mutable {
    std::this_thread::sleep_for(500ms);
    permit->note_timeout(Clock::now());
    permit.reset();
  });
  const auto sleeps = [] {
    rusage usage{};
    getrusage(RUSAGE_THREAD, &usage);
    return usage.ru_nvcsw;
  };
  const auto sleeps_before = sleeps();
  const ConnectionWait limit{Clock::now(), 1min};
  EXPECT_TRUE(pool.borrow(limit));
  EXPECT_LT(Clock::now(), limit.end());
  EXPECT_LT(sleeps() - sleeps_before, 50);
}

}  // namespace
}  // namespace memcachedlock::detail::handshakes_test
