// A service with far more operations on its event loop than the library has threads.
#include <unistd.h>

#include <algorithm>
#include <deque>
#include <string>
#include <vector>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "three_servers.hpp"

namespace load_test {
namespace {

using mcl::detail::AsyncAcquire;
using mcl::detail::AsyncExtend;
using mcl::detail::AsyncRelease;

/// Like a coroutine: locks a key, extends the lease, releases it, and begins again until `end`.
class Request {
 public:
  Request(mcl::Lock lock, int extensions, sim::Time end)
      : lock_(std::move(lock)), extensions_(extensions), end_(end) {
    acquire();
  }
  [[nodiscard]] bool has_ended() const { return has_ended_; }
  [[nodiscard]] sim::Time longest_wait() const { return longest_wait_; }

 private:
  void acquire() {
    has_ended_ = sim::now() >= end_;
    if (has_ended_) return;
    AsyncAcquire(lock_, std::nullopt,
                 [this, began = sim::now()](const std::exception_ptr&, bool held) {
                   EXPECT_TRUE(held);
                   longest_wait_ = std::max(longest_wait_, sim::now() - began);
                   extend(extensions_);
                 })
        .start();
  }
  void extend(int left) {
    if (left == 0 || sim::now() >= end_) return release();
    AsyncExtend(lock_, [this, left](const std::exception_ptr&, bool is_extended) {
      EXPECT_TRUE(is_extended);
      extend(left - 1);
    }).start();
  }
  void release() {
    AsyncRelease(lock_, [this](const std::exception_ptr&, mcl::Release outcome) {
      EXPECT_EQ(outcome, mcl::Release::released);
      acquire();
    }).start();
  }

  mcl::Lock lock_;
  const int extensions_;
  const sim::Time end_;
  sim::Time longest_wait_{};
  bool has_ended_ = false;
};

class LoopUnderLoad : public testing::Test {
 protected:
  /// Returns the longest wait of `count` requests that run for `time`.
  sim::Time serve(int count, int keys, int extensions, sim::Time time) const {
    const mcl::MemcachedClient own(server.address());
    warm_up(own);
    const sim::Time end = sim::now() + time;
    std::deque<Request> all;
    for (int number = 0; number < count; ++number)
      all.emplace_back(mcl::Lock(own, std::to_string(number % keys)), extensions, end);
    sim::await([&] { return std::ranges::all_of(all, &Request::has_ended); });
    return std::ranges::max_element(all, {}, &Request::longest_wait)->longest_wait();
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(LoopUnderLoad, StarvesNoWaiterOfEitherProcess) {
  sim::faults.latency = 5ms;
  const auto service = [&] { EXPECT_TRUE(sim::is_within(serve(320, 64, 0, 1s), 0s, 1s)); };
  const sim::Process other(service);
  service();
}

// The extensions alone could keep all threads busy, and they have high priority.
TEST_F(LoopUnderLoad, StarvesNoAcquireBehindEndlessExtensions) {
  sim::faults.latency = 20ms;
  EXPECT_TRUE(sim::is_within(serve(400, 400, 1'000'000, 2s), 0s, 1'500ms));
}

TEST_F(LoopUnderLoad, ReleasesAheadOfABacklogOfAcquires) {
  mcl::Lock held(client, "held");
  held.lock();
  sim::faults.latency = 20ms;
  std::deque<mcl::Lock> locks;
  std::deque<event_loop::Acquire> backlog;
  for (int number = 0; number < 2'000; ++number)
    backlog.push_back(event_loop::acquire(locks.emplace_back(client, std::to_string(number))));
  EXPECT_EQ(event_loop::release(held).get(), mcl::Release::released);
  EXPECT_EQ(server.get("memcachedlock:1999"), "");
  for (auto& one : backlog) EXPECT_TRUE(one.get());
}

TEST_F(LoopUnderLoad, WaitsForAConnectionAsLongAsTheServerAnswers) {
  const mcl::MemcachedClient narrow(server.address(), {.connections = 1});
  warm_up(narrow);
  sim::faults.latency = 60ms;
  std::deque<mcl::LockSet> sets;  // of two keys, so that the pool's threads fill ten requests
  std::deque<event_loop::Acquire> all;
  for (int number = 0; number < 250; ++number) {
    const std::string key = std::to_string(number);
    all.push_back(
        event_loop::acquire(sets.emplace_back(narrow, std::vector{key + "a", key + "b"})));
  }
  EXPECT_GT(sim::time_of([&] {
              for (auto& one : all) EXPECT_TRUE(one.get());
            }),
            1s);
}

TEST_F(LoopUnderLoad, ServesOneKeyInTheOrderOfTheCalls) {
  mcl::Lock held(client, "key");
  held.lock();
  std::deque<mcl::Lock> locks;
  std::deque<event_loop::Acquire> all;
  for (int number = 0; number < 20; ++number)
    all.push_back(event_loop::acquire(locks.emplace_back(client, "key"), 1s));
  sim::sleep(sim::between(10us, 5ms));
  held.unlock();
  for (std::size_t at = 0; at < all.size(); ++at) {
    EXPECT_TRUE(all[at].get());
    locks[at].unlock();
  }
}

// Locks with their own owners bypass the local queue, so each takes a place in memcached's. All
// join before the first release, because an acquire can be overtaken while it pauses for a
// compaction of the record.
TEST_F(LoopUnderLoad, ServesNamedOwnersInTheOrderOfTheCalls) {
  constexpr int waiters = 200;
  mcl::RLock held(client, "key");
  held.lock();
  std::deque<mcl::RLock> locks;
  std::vector<int> order;
  int released = 0;
  for (int number = 0; number < waiters; ++number) {
    auto& lock =
        locks.emplace_back(client, "key", mcl::LockOptions{.owner = mcl::OwnerId::unique()});
    AsyncAcquire(lock, std::nullopt, [&, number](const std::exception_ptr&, bool is_held) {
      EXPECT_TRUE(is_held);
      order.push_back(number);
      AsyncRelease(lock, [&](const std::exception_ptr&, mcl::Release outcome) {
        EXPECT_EQ(outcome, mcl::Release::released);
        ++released;
      }).start();
    }).start();
  }
  sim::await([&] { return sim::waiters(server, "key") == waiters; });
  held.unlock();
  sim::await([&] { return released == waiters; });
  EXPECT_TRUE(std::ranges::is_sorted(order)) << testing::PrintToString(order);
}

TEST_F(LoopUnderLoad, FindsAKeyFreeWhoseReleaseItHasBegun) {
  for (int round = 0; round < 20; ++round) {
    mcl::Lock first(client, "key");
    mcl::Lock second(client, "key");  // its destructor releases in the background
    EXPECT_TRUE(event_loop::acquire(first, 0s).get());
    auto release = event_loop::release(first);
    EXPECT_TRUE(event_loop::acquire(second, 0s).get());
    EXPECT_EQ(release.get(), mcl::Release::released);
  }
}

TEST_F(LoopUnderLoad, FindsASlotAndEachKeyOfASetFreeAfterTheirDestructors) {
  const mcl::LockOptions two_slots{.slots = 2};
  mcl::Lock other_slot(client, "slots", two_slots);
  other_slot.lock();
  const auto try_and_drop = [](auto lock) { EXPECT_TRUE(event_loop::acquire(lock, 0s).get()); };
  for (int round = 0; round < 10; ++round) try_and_drop(mcl::Lock(client, "slots", two_slots));
  for (int round = 0; round < 10; ++round) {
    try_and_drop(mcl::Lock(client, "b"));
    try_and_drop(mcl::LockSet(client, {"a", "b"}));
  }
}

// The thread's request is in one batch with steps that share the timeout before them.
TEST_F(LoopUnderLoad, DoesNotPassItsFailureOnToAThread) {
  const mcl::MemcachedClient narrow(server.address(), {.connections = 1});
  warm_up(narrow);
  server.pause(1'200ms);
  mcl::Lock first(narrow, "first");
  mcl::Lock second(narrow, "second");
  auto sent = event_loop::acquire(first);
  sim::sleep(300ms);
  auto queued = event_loop::acquire(second);
  sim::sleep(300ms);
  EXPECT_TRUE(mcl::Lock(narrow, "third").try_lock());
  EXPECT_THROW(sent.get(), mcl::Unavailable);
  EXPECT_THROW(queued.get(), mcl::Unavailable);
}

TEST_F(LoopUnderLoad, WaitsOnceForAHangingServerWithSetsOfTheSameKeys) {
  warm_up(client);
  server.pause(1min);
  std::deque<mcl::LockSet> sets;
  int ended = 0;
  for (int number = 0; number < 8; ++number) {
    AsyncAcquire(sets.emplace_back(client, std::vector<std::string>{"a", "b"}), std::nullopt,
                 [&](const std::exception_ptr&, bool) { ++ended; })
        .start();
  }
  EXPECT_LT(sim::time_of([&] { sim::await([&] { return ended == 8; }); }), 1'500ms);
}

// The cancellation makes the step due again while it runs. The simulator numbers threads in order.
TEST_F(LoopUnderLoad, StartsNoThreadsForAStepThatStillRuns) {
  const mcl::MemcachedClient patient(server.address(), {.operation_timeout = 1min});
  warm_up(patient);
  server.pause(11s);
  mcl::Lock lock(patient, "key");
  bool has_ended = false;
  AsyncAcquire acquire(lock, std::nullopt,
                       [&](const std::exception_ptr&, bool) { has_ended = true; });
  acquire.start();
  sim::sleep(10ms);
  acquire.cancel();
  sim::await([&] { return has_ended; });
  std::jthread([first = gettid()] { EXPECT_LT(gettid() - first, 100); }).join();
}

TEST_F(LoopUnderLoad, DoesNotFloodAServerAfterAFirstContactHasStalled) {
  const std::jthread stalled([&] {
    sim::stall_at_step(150, 20s);
    try {
      lock_once(mcl::Lock(client, "stalled"));
    } catch (const mcl::Unavailable&) {  // the stall has used up the limit of a request
    }
  });
  sim::sleep(100ms);
  std::deque<mcl::Lock> locks;
  std::deque<event_loop::Acquire> all;
  for (int number = 0; number < 100; ++number)
    all.push_back(event_loop::acquire(locks.emplace_back(client, std::to_string(number))));
  for (auto& one : all) EXPECT_TRUE(one.get());
  EXPECT_GT(sim::now(), 4s);  // they have waited for the stalled thread
  EXPECT_LE(sim::this_host().most_connections, 8U + 5 + 16);
}

using LoopAtThreeServers = ThreeServers;

TEST_F(LoopAtThreeServers, OverlapsTheStepsOfSetsAndMajorities) {
  for (const bool majority : {false, true}) {
    std::deque<mcl::LockSet> sets;
    for (int number = 0; number < 100; ++number) {
      const std::string key = std::to_string(number);
      sets.emplace_back(client, std::vector{key + "a", key + "b"},
                        mcl::LockOptions{.majority = majority});
    }
    sets.front().lock();
    EXPECT_EQ(sets.front().release(), mcl::Release::released);
    sim::faults.latency = 5ms;
    const auto expect_overlap = [&](const auto& start, auto result) {
      const sim::Time began = sim::now();
      std::vector<decltype(start(sets.front()))> all;
      for (mcl::LockSet& set : sets) all.push_back(start(set));
      for (auto& one : all) EXPECT_EQ(one.get(), result);
      EXPECT_TRUE(sim::is_within(sim::now() - began, 0s, 450ms)) << majority;  // 30 round trips
    };
    expect_overlap([](mcl::LockSet& set) { return event_loop::acquire(set); }, true);
    expect_overlap(event_loop::extend, true);
    expect_overlap(event_loop::release, mcl::Release::released);
  }
}

TEST_F(LoopAtThreeServers, LeavesThreadsForRenewalsAndForTheProgram) {
  sim::this_host().threads_left = 30;
  const mcl::LockOptions options{.renew = true, .majority = true};
  std::deque<mcl::Lock> locks;
  std::deque<event_loop::Acquire> all;
  for (int number = 0; number < 200; ++number)
    all.push_back(event_loop::acquire(locks.emplace_back(client, std::to_string(number), options)));
  for (auto& one : all) EXPECT_TRUE(one.get());
  EXPECT_GE(sim::this_host().threads_left, 10);
}

TEST_F(LoopUnderLoad, KeepsToTheLimitOfThreadsThatTheProgramSets) {
  const int before = sim::this_host().threads_left;
  sim::faults.latency = 5ms;
  warm_up(client);  // keeps the pool alive
  (void)serve(60, 60, 0, 50ms);
  mcl::set_thread_limit(12);
  (void)serve(60, 60, 0, 300ms);
  EXPECT_LE(before - sim::this_host().threads_left, 12);
  mcl::set_thread_limit(0);
  (void)serve(60, 60, 0, 50ms);
  EXPECT_GT(before - sim::this_host().threads_left, 30);
}

}  // namespace
}  // namespace load_test
