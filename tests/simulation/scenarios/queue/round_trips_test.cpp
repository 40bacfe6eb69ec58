// The throughput of contended keys, in round trips per call.
#include <deque>
#include <functional>
#include <thread>

#include "scenario.hpp"

namespace round_trips_test {
namespace {

struct Conflict {};
using Client = mcl::MemcachedClient;

class RoundTrips : public testing::Test {
 protected:
  static constexpr sim::Time round_trip = 1ms;
  static void work() { sim::sleep(2 * round_trip); }

  /// Repeats `call` in all threads, and returns the mean time between two calls in round trips.
  double interval_of(int processes, int threads, const std::function<void(const Client&)>& call) {
    constexpr sim::Time warm_up = 1500ms;
    constexpr sim::Time length = 2s;
    sim::faults.latency = 20us;
    server_.host().lag = round_trip;
    const sim::Time start = sim::now() + warm_up;
    int calls = 0;
    const auto repeat = [&](const Client& client) {
      for (; sim::now() < start + length; sim::sleep(sim::between(1us, round_trip))) {
        call(client);
        if (sim::now() > start) ++calls;
      }
    };
    std::deque<sim::Process> all;
    for (int process = 0; process < processes; ++process) {
      all.emplace_back([&] {
        const Client client(server_.address());
        std::deque<std::jthread> callers;
        for (int thread = 0; thread < threads; ++thread) callers.emplace_back(repeat, client);
      });
    }
    all.clear();
    return static_cast<double>(length / round_trip) / calls;
  }

 private:
  sim::Server server_;
};

TEST_F(RoundTrips, OfTwoProcessesThatTakeTurns) {
  const auto call = [](const Client& client) { mcl::with_zlock<Conflict>(client, "key", work)(); };
  EXPECT_LT(interval_of(2, 1, call), 2.7);
}

TEST_F(RoundTrips, OfReadersThatAWriterInterrupts) {
  const auto call = [](const Client& client) {
    const mcl::Mode mode = sim::chance(0.9) ? mcl::Mode::shared : mcl::Mode::exclusive;
    mcl::with_lock(client, "key", work, {.mode = mode})();
  };
  EXPECT_LT(interval_of(4, 4, call), 1.1);
}

TEST_F(RoundTrips, OfReadersAlone) {
  const auto call = [](const Client& client) {
    mcl::with_lock(client, "key", work, {.mode = mcl::Mode::shared})();
  };
  EXPECT_LT(interval_of(4, 7, call), 0.33);
}

TEST(EarlyIntroduction, HidesNoBreak) {
  const sim::Server server;
  const auto take_turn = [&](const Client& client, const std::function<void()>& step) {
    mcl::with_lock(client, "key", [&] {
      sim::sleep(50ms);
      step();
    })();
  };
  const auto start = [&](const std::function<void(const Client&)>& body) {
    sim::Process process([&server, body] { body(Client(server.address())); });
    sim::sleep(40ms);
    return process;
  };
  const sim::Process first = start([&](const Client& client) { take_turn(client, [] {}); });
  // Only this process has both waited for the key and released it to a sole waiter.
  const sim::Process second = start([&](const Client& client) { take_turn(client, [] {}); });
  const sim::Process third = start([&](const Client& client) {
    EXPECT_THROW(take_turn(client, [&] { server.ask("delete memcachedlock:key"); }), mcl::LeaseLost);
  });
}

TEST(RareWriter, DoesNotLetTheRecordOfTheReadersGrow) {
  const sim::Server server;
  server.host().lag = 5ms;
  const Client client(server.address());
  const sim::Time end = sim::now() + 5s;
  std::deque<std::jthread> threads;
  const auto repeat = [&](mcl::Mode mode, sim::Time pause) {
    const auto read = [] { sim::sleep(sim::between(20ms, 80ms)); };
    for (; sim::now() < end; sim::sleep(pause))
      mcl::with_lock(client, "key", read, {.mode = mode})();
  };
  for (int reader = 0; reader < 24; ++reader) threads.emplace_back(repeat, mcl::Mode::shared, 0s);
  threads.emplace_back(repeat, mcl::Mode::exclusive, 800ms);
  for (; sim::now() < end; sim::sleep(10ms))
    ASSERT_LT(server.get("memcachedlock:key").size(), 12'000U);
}

}  // namespace
}  // namespace round_trips_test
