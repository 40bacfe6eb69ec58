// Deadlock detection with many waiting threads, many held keys and long cycles, at a distant
// server.
#include <cstdint>
#include <deque>
#include <mutex>
#include <set>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "support/lock_types.hpp"

namespace many_waits_test {
namespace {

class ManyWaits : public testing::Test {
 protected:
  ManyWaits() { server.host().lag = round_trip; }

  /// Holds `outer` while it waits for `inner`, once `is_ready` is set.
  void nest(const mcl::MemcachedClient& own, const std::string& outer, const std::string& inner) {
    mcl::Lock first(own, outer, options);
    mcl::Lock second(own, inner, options);
    const std::lock_guard held(first);
    ++holders;
    while (!is_ready) sim::sleep(500ms);
    try {
      const std::lock_guard inner_held(second);
      ++served;
    } catch (const mcl::WouldDeadlock&) {
      ++deadlocks;
    }
  }
  void begin_waits(int count) {
    sim::await([&] { return holders == count; });
    is_ready = true;
  }
  static std::string key(int number) { return std::to_string(number); }
  static std::vector<std::string> thousand_keys(const std::string& prefix) {
    std::vector<std::string> keys;
    for (int number = 0; number < 1'000; ++number) keys.push_back(prefix + '/' + key(number));
    return keys;
  }

  static constexpr sim::Time round_trip = 20ms;
  const mcl::LockOptions options{.timeout = 6s};
  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
  bool is_ready = false;
  int holders = 0;
  int served = 0;
  int deadlocks = 0;
};

TEST_F(ManyWaits, DelayNeitherTheirQueueNorOtherLocks) {
  constexpr int count = 300;
  mcl::Lock job(client, "hot", options);
  job.lock();
  std::deque<std::jthread> threads;
  for (int number = 0; number < count; ++number)
    threads.emplace_back([&, number] { nest(client, key(number), "hot"); });
  begin_waits(count);
  sim::sleep(10s);

  const auto unrelated = mcl::with_lock(
      client, "unrelated", [] {}, options);
  for (int calls = 0; calls < 50; ++calls) EXPECT_LT(sim::time_of(unrelated), 4 * round_trip);
  job.unlock();
  EXPECT_LT(sim::time_of([&] { threads.clear(); }), count * round_trip * 5 / 4);
  EXPECT_EQ(served, count);
}

TEST_F(ManyWaits, DoNotHideACycle) {
  constexpr int count = 300;
  std::deque<std::jthread> threads;
  threads.emplace_back([&] { nest(client, "hot", key(count / 2)); });
  for (int number = 0; number < count; ++number)
    threads.emplace_back([&, number] { nest(client, key(number), "hot"); });
  begin_waits(count + 1);
  const auto await_error = [&] { sim::await([&] { return deadlocks > 0; }); };
  EXPECT_TRUE(sim::is_within(sim::time_of(await_error), 6s, 7'500ms));
  threads.clear();
  EXPECT_EQ(deadlocks, 1);
}

TEST_F(ManyWaits, InACycleOfThreadsEndWithOneError) {
  constexpr int count = 200;
  std::deque<std::jthread> threads;
  for (int number = 0; number < count; ++number)
    threads.emplace_back([&, number] { nest(client, key(number), key((number + 1) % count)); });
  begin_waits(count);
  threads.clear();
  EXPECT_EQ(deadlocks, 1);
}

TEST_F(ManyWaits, InACycleOfProcessesEndAlthoughItTakesLongerToReadThanAnEdgeLasts) {
  constexpr int count = 70;
  server.host().lag = 100ms;
  std::deque<sim::Process> processes;
  for (int number = 0; number < count; ++number) {
    processes.emplace_back([&, number] {
      nest(mcl::MemcachedClient(server.address()), key(number), key((number + 1) % count));
    });
  }
  begin_waits(count);
  sim::sleep(30s);
  EXPECT_GE(deadlocks, 1);
}

TEST_F(ManyWaits, DoNotDelayTheGrantOfAThreadThatHoldsManyKeys) {
  sim::Time released_at = sim::never;
  const sim::Process holder([&] {
    mcl::with_lock(mcl::MemcachedClient(server.address()), "hot", [&] {
      sim::sleep(15s);
      released_at = sim::now();
    })();
  });
  mcl::LockSet set(client, thousand_keys("set"));
  const std::lock_guard held(set);
  mcl::with_lock(
      client, "hot", [&] { EXPECT_LT(sim::now() - released_at, 3 * round_trip); }, options)();
}

// Removing 3,000 edges takes longer than the other client needs to look for a cycle.
TEST_F(ManyWaits, LeaveNoEdgeThatIsMistakenForACycle) {
  for (const bool is_same_process : {false, true}) {
    bool has_wait_ended = false;
    const auto lock_in_opposite_order = [&] {
      const mcl::MemcachedClient own(server.address());
      mcl::with_lock(
          own, "x", [] { sim::sleep(15s); }, options)();
      sim::await([&] { return has_wait_ended; });
      const auto inner = mcl::with_zlock<Conflict>(
          own, "y", [](const mcl::Lease& lease) { EXPECT_TRUE(lease.owns_lock()); });
      mcl::with_lock(own, "x", inner, options)();
    };
    const sim::Process process([&] { is_same_process ? void() : lock_in_opposite_order(); });
    const std::jthread thread([&] { is_same_process ? lock_in_opposite_order() : void(); });

    std::deque<mcl::LockSet> sets;
    for (int set = 0; set < 3; ++set) sets.emplace_back(client, thousand_keys(key(set))).lock();
    mcl::Lock last(client, "y");
    const std::lock_guard held(last);
    mcl::with_lock(
        client, "x", [] {}, options)();
    has_wait_ended = true;
    sim::sleep(3s);
  }
}

TEST_F(ManyWaits, OutsideAFullQueueArePartOfACycle) {
  server.host().lag = 0s;
  mcl::Lock outer(client, "hot");
  outer.lock();
  std::deque<sim::Process> processes;
  for (int number = 0; number < 200; ++number) {
    processes.emplace_back(
        [&] { mcl::with_lock(mcl::MemcachedClient(server.address()), "hot", [] {})(); });
  }
  sim::await([&] { return sim::waiters(server, "hot") == 200; });
  is_ready = true;
  processes.emplace_back([&] { nest(mcl::MemcachedClient(server.address()), "other", "hot"); });
  sim::sleep(7s);
  const auto inner = mcl::with_lock(client, "other", [] {}, {.timeout = 100ms});
  EXPECT_LT(sim::time_of([&] { EXPECT_THROW(inner(), mcl::WouldDeadlock); }), 110ms);
  for (const sim::Process& process : processes) process.kill();
}

TEST_F(ManyWaits, AreCheckedTogether) {
  constexpr int count = 100;
  mcl::Lock job(client, "hot", options);
  job.lock();
  is_ready = true;
  std::deque<std::jthread> threads;
  for (int number = 0; number < count; ++number) {
    threads.emplace_back([&, number] { nest(client, key(number), "hot"); });
    sim::sleep(10ms);
  }
  sim::sleep(10s);

  std::set<std::int64_t> busy_milliseconds;
  server.after_command = [&](std::string_view /*command*/, std::string_view item) {
    if (item.find("^waits^") != std::string_view::npos) busy_milliseconds.insert(sim::now() / 1ms);
  };
  sim::sleep(10s);
  server.after_command = nullptr;
  EXPECT_LE(busy_milliseconds.size(), 40U);
  job.unlock();
}

}  // namespace
}  // namespace many_waits_test
