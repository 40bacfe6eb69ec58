// Nothing hangs or starves because of hung servers, dead holders, or the end of the process.
#include <algorithm>
#include <deque>
#include <memcachedlock/detail/event_loop/async_acquire.hpp>
#include <optional>

#include "scenario.hpp"
#include "simulator/scheduler.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace liveness_test {
namespace {

using Fault = FaultProxy::Fault;
using Kind = mcl::EventKind;

class Liveness : public testing::Test {
 protected:
  Liveness() { options.observer = recorder; }
  ~Liveness() override {
    for (const sim::Process& holder : holders_) holder.kill();
  }
  [[nodiscard]] mcl::MemcachedClient client() const {
    return mcl::MemcachedClient(server.address(), options);
  }
  /// Starts a process that acquires the keys, and holds them until it is killed.
  const sim::Process& held_elsewhere(const std::vector<std::string>& keys,
                                     const mcl::LockOptions& lock_options = {}) {
    bool holds = false;
    holders_.emplace_back([&] {
      const mcl::MemcachedClient own(server.address());
      std::deque<mcl::RLock> locks;
      for (const std::string& key : keys) locks.emplace_back(own, key, lock_options).lock();
      holds = true;
      sim::sleep(1h);
    });
    sim::await([&] { return holds; });
    return holders_.back();
  }
  sim::Server server;
  mcl::ClientOptions options;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();

 private:
  std::deque<sim::Process> holders_;
};

/// The number of lines sent through the proxy since arm(): one to three for each request.
std::ptrdiff_t lines_through(const FaultProxy& proxy) {
  return std::ranges::count(proxy.requests(), '\n');
}

// Fault: memcached hangs while many threads wait for one key. Promise: waiters behind an unanswered
// request share its failure, and do not ask again.
TEST_F(Liveness, LocalWaitersShareAFailedRequest) {
  constexpr int waiters = 12;
  held_elsewhere({"key"});
  FaultProxy proxy(server.port());
  const mcl::MemcachedClient shared(proxy.address(), options);
  std::vector<std::jthread> threads;
  for (int i = 0; i < waiters / 2; ++i) {
    threads.emplace_back([&] {
      mcl::ZLock<Conflict> lock(shared, "key");
      lock.lock();
      EXPECT_FALSE(lock.owns_lock());
    });
    threads.emplace_back(
        [&] { EXPECT_THROW(lock_once(mcl::Lock(shared, "key")), mcl::Unavailable); });
  }
  sim::sleep(100ms);
  EXPECT_EQ(recorder->count(Kind::contended), waiters);
  server.pause();
  proxy.arm({});
  // The next poll, and its limit.
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { threads.clear(); }), 990ms, 1'510ms));
  EXPECT_LT(lines_through(proxy), waiters / 2);
}

// Fault: a request fails at its short limit, and another client with a long limit waits behind it.
// Promise: the other client does not share that failure.
TEST_F(Liveness, AnotherClientsLimitIsNotShared) {
  held_elsewhere({"key"}, {.renew = false});
  const auto hasty = client();
  options.operation_timeout = 1min;
  const auto patient = client();
  std::jthread first([&] { EXPECT_THROW(lock_once(mcl::Lock(hasty, "key")), mcl::Unavailable); });
  sim::sleep(100ms);
  const std::jthread second([&] { EXPECT_NO_THROW(lock_once(mcl::Lock(patient, "key"))); });
  sim::sleep(100ms);
  EXPECT_EQ(recorder->count(Kind::contended), 2);
  server.pause(10s);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { first.join(); }), 990ms, 1'510ms));
}

// Fault: one server hangs while background threads have much to do there. Promise: leases at other
// servers are renewed, and event loops acquire locks there.
TEST_F(Liveness, AHungServerDelaysNoOtherServer) {
  sim::Server sick;
  const mcl::MemcachedClient there(sick.address(), {.operation_timeout = 1min});
  std::deque<mcl::Lock> locks;
  for (int i = 0; i < 10; ++i) {
    locks.emplace_back(there, "r" + std::to_string(i), mcl::LockOptions{.renew = true}).lock();
  }
  const auto other = client();
  mcl::Lock renewed(other, "key", {.renew = true});
  renewed.lock();
  std::deque<mcl::detail::AsyncAcquire> acquires;
  int ended = 0;
  sick.pause();
  for (int i = 0; i < 5; ++i) {
    locks.emplace_back(there, "k" + std::to_string(i));
    acquires
        .emplace_back(locks.back(), std::nullopt, [&](const std::exception_ptr&, bool) { ++ended; })
        .start();
  }
  sim::sleep(10'010ms);  // both background threads for that server wait for an answer now
  EXPECT_EQ(recorder->count(Kind::extended), 1);
  mcl::Lock here(other, "here", {.renew = false});
  bool got_lock = false;
  mcl::detail::AsyncAcquire acquire(here, std::nullopt,
                                    [&](const std::exception_ptr&, bool held) { got_lock = held; });
  acquire.start();
  sim::sleep(10ms);
  EXPECT_TRUE(got_lock);
  sim::sleep(10s);
  EXPECT_EQ(recorder->count(Kind::extended), 2);
  EXPECT_EQ(renewed.release(), mcl::Release::released);
  EXPECT_EQ(ended, 0);
  sick.resume();
  sim::sleep(10ms);
  EXPECT_EQ(ended, 5);
}

// Fault: a server does not answer the acquire of an event loop. Promise: the acquires that wait
// behind it share the failure, and send no requests.
TEST_F(Liveness, AsyncAcquiresShareAFailedRequest) {
  constexpr int acquires_at_once = 64;
  FaultProxy proxy(server.port());
  const mcl::MemcachedClient shared(proxy.address());
  warm_up(shared);
  server.pause();
  proxy.arm({});
  const sim::Time paused = sim::now();
  std::deque<mcl::Lock> locks;
  std::deque<mcl::detail::AsyncAcquire> acquires;
  int ended = 0;
  const auto on_end = [&](const std::exception_ptr& error, bool /*held*/) {
    EXPECT_TRUE(error);
    EXPECT_TRUE(sim::is_within(sim::now() - paused, 1s, 1'010ms));
    ++ended;
  };
  for (int i = 0; i < acquires_at_once; ++i) {
    locks.emplace_back(shared, "k" + std::to_string(i));
    acquires.emplace_back(locks.back(), std::nullopt, on_end).start();
  }
  sim::sleep(1'010ms);
  EXPECT_EQ(ended, acquires_at_once);
  EXPECT_LE(lines_through(proxy), 6);
}

// Fault: the server hangs while event loops wait for locks and release others. Promise: all of them
// share one time limit, and a wait that is cancelled meanwhile needs no answer.
TEST_F(Liveness, EventLoopsShareOneTimeLimit) {
  constexpr int keys = 16;
  std::vector<std::string> wanted;
  for (int i = 0; i < keys; ++i) wanted.push_back("w" + std::to_string(i));
  held_elsewhere(wanted);
  FaultProxy proxy(server.port());
  const mcl::MemcachedClient shared(proxy.address());
  std::deque<mcl::Lock> held;
  std::deque<mcl::Lock> waiting;
  std::deque<mcl::detail::AsyncAcquire> acquires;
  std::deque<mcl::detail::AsyncRelease> releases;
  int ended = 0;
  for (const std::string& key : wanted) {
    held.emplace_back(shared, "not-" + key).lock();
    waiting.emplace_back(shared, key);
    acquires
        .emplace_back(waiting.back(), std::nullopt,
                      [&](const std::exception_ptr& /*error*/, bool /*held*/) { ++ended; })
        .start();
  }
  sim::sleep(100ms);
  for (const std::string& key : wanted) EXPECT_EQ(sim::waiters(server, key), 1);
  server.pause();
  proxy.arm({});
  const auto on_release = [&](const std::exception_ptr& error, mcl::Release outcome) {
    EXPECT_FALSE(error);
    EXPECT_EQ(outcome, mcl::Release::unavailable);
    ++ended;
  };
  for (std::size_t i = 0; i < held.size(); ++i) {
    if (i % 2 == 0) acquires[i].cancel();
    releases.emplace_back(held[i], on_release).start();
  }
  sim::sleep(1'010ms);
  EXPECT_EQ(ended, 2 * keys);
  EXPECT_LE(lines_through(proxy), 10);  // one of them is that of the restart watch
  server.resume();
  sim::sleep(200ms);
  for (const std::string& key : wanted) {
    EXPECT_EQ(server.get("memcachedlock:not-" + key), "");
    EXPECT_EQ(sim::waiters(server, key), 0);
  }
}

// Fault: many acquires fail because the server is down. Promise: what was never sent needs no
// removal later.
TEST_F(Liveness, UnsentAcquiresNeedNoRemoval) {
  const auto shared = client();
  warm_up(shared);
  server.stop();
  for (int i = 0; i < 50; ++i) {
    EXPECT_THROW((void)mcl::Lock(shared, "k" + std::to_string(i)).try_lock(), mcl::Unavailable);
  }
  server.start();
  // Only the first acquire may have been sent, over the connection that the server had closed.
  server.after_command = [](auto /*command*/, std::string_view key) {
    EXPECT_TRUE(!key.starts_with("memcachedlock:k") || key == "memcachedlock:k0") << key;
  };
  sim::sleep(90s);
}

// Fault: many acquires are not answered. Promise: the entries that they may have left are removed
// together.
TEST_F(Liveness, UnansweredAcquiresAreRemovedTogether) {
  constexpr int many = 40;
  options.connections = many;
  const auto shared = client();
  const auto for_all_keys = [](const std::function<void(const std::string& key)>& call) {
    std::vector<std::jthread> threads;
    for (int i = 0; i < many; ++i) threads.emplace_back(call, "k" + std::to_string(i));
  };
  warm_up(shared);
  for_all_keys([&](const auto& key) { (void)mcl::inspect(shared, key); });  // opens connections
  sim::drop_packets(&server.host(), sim::anyone);
  int stored = 0;
  for_all_keys([&](const auto& key) {
    EXPECT_THROW((void)mcl::Lock(shared, key).try_lock(), mcl::Unavailable);
    stored += server.get("memcachedlock:" + key).empty() ? 0 : 1;
  });
  EXPECT_GT(stored, many / 2);
  sim::heal_network();
  const int round_trips_before = recorder->round_trips();
  sim::sleep(100ms);
  // Each entry needs a write, but they share the reads.
  EXPECT_LE(recorder->round_trips() - round_trips_before, many + many / 4);
  for_all_keys([&](const auto& key) { EXPECT_EQ(server.get("memcachedlock:" + key), ""); });
}

// Promise: threads get a connection of the pool in the order in which they asked for one.
TEST_F(Liveness, ThePoolServesInOrder) {
  options.connections = 1;
  const auto shared = client();
  warm_up(shared);
  server.pause();
  std::string order;
  server.after_command = [&](auto /*command*/, std::string_view key) {
    if (key.starts_with("memcachedlock:k")) order += key.back();
  };
  std::vector<std::jthread> threads;
  for (int i = 0; i < 8; ++i) {
    threads.emplace_back([&, i] { (void)mcl::Lock(shared, "k" + std::to_string(i)).try_lock(); });
    sim::sleep(1ms);
  }
  server.resume();
  threads.clear();
  server.after_command = nullptr;
  // The first has an `add` and a `gets` of its own. The others share the next request.
  EXPECT_TRUE(order.starts_with("001")) << order;
  std::erase(order, '0');  // its release may come at any time
  EXPECT_TRUE(order.starts_with("12345671234567")) << order;
}

// Fault: a server hangs while sets, which share no requests, use the connections. Promise: a thread
// waits one limit for a connection, one to connect, and one for the answer.
TEST_F(Liveness, TheQueueAndThePoolShareOneLimit) {
  options.connections = 2;
  options.connect_timeout = options.operation_timeout = 1s;
  const auto shared = client();
  warm_up(shared);
  server.pause();
  std::vector<std::jthread> threads;
  for (int i = 0; i < 60; ++i) {
    threads.emplace_back([&, i] {
      std::vector<std::string> keys{"k" + std::to_string(i)};
      if (i % 4 == 0) keys.push_back(keys.front() + "b");
      const sim::Time began = sim::now();
      EXPECT_THROW((void)mcl::LockSet(shared, keys).try_lock(), mcl::Unavailable);
      EXPECT_TRUE(sim::is_within(sim::now() - began, 0s, 3'100ms));
    });
    sim::sleep(50ms);
  }
}

// Fault: a holder is killed, and no client waits for as long as its lease. Promise: the lock can be
// acquired soon after the lease, however short the waits are.
TEST_F(Liveness, ShortWaitsRemoveADeadHolder) {
  for (const auto wait : {150ms, 0ms}) {
    held_elsewhere({"key"}).kill();
    const sim::Time killed = sim::now();
    for (bool has_acquired = false; !has_acquired;) {
      sim::sleep(1s);
      // A new process each time, as with cron, because a process remembers what it has read.
      sim::Process([&] {
        mcl::Lock lock(client(), "key");
        has_acquired = wait > 0ms ? lock.try_lock_for(wait) : lock.try_lock();
      }).join();
      EXPECT_TRUE(sim::is_within(sim::now() - killed, has_acquired ? 30s : 0s, 35'200ms));
    }
  }
}

// Fault: many waiting processes are killed, as by a deployment. Promise: together they cost one
// grace, not one grace each. The living waiters keep their order.
TEST_F(Liveness, WaitersThatWereKilledCostOneGrace) {
  constexpr int waiters = 15;
  mcl::Lock holder(client(), "key", {.renew = false});
  holder.lock();
  std::vector<int> order;
  std::vector<sim::Process> processes;
  for (int i = 0; i < waiters; ++i) {
    processes.emplace_back([&, i] {
      mcl::Lock lock(client(), "key", {.renew = false});
      lock.lock();
      order.push_back(i);
    });
    sim::await([&] { return sim::waiters(server) == i + 1; });
  }
  for (std::size_t i = 0; i < processes.size(); ++i) {
    if (i % 5 != 4) processes[i].kill();
  }
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { processes.clear(); }), 2s, 4s));
  EXPECT_EQ(order, (std::vector{4, 9, 14}));
}

// Fault: all waits are shorter than the queue takes. Promise: the lock is still acquired at least a
// fifth as often as with long waits.
TEST_F(Liveness, ShortWaitsAreNotAllInVain) {
  options.observer = nullptr;
  const auto acquisitions = [&](std::chrono::milliseconds limit) {
    int count = 0;
    const auto contend = [&](const mcl::MemcachedClient& shared, int turn) {
      for (mcl::Lock lock(shared, std::to_string(limit.count()));; ++turn) {
        if (!(turn % 2 == 0 ? lock.try_lock_for(limit) : lock.try_lock_shared_for(limit))) continue;
        ++count;
        sim::sleep(1ms);
        lock.unlock();
      }
    };
    std::vector<sim::Process> processes;
    for (int i = 0; i < 8; ++i) {
      processes.emplace_back([&] {
        const auto shared = client();
        std::vector<std::jthread> threads;
        for (int turn = 0; turn < 8; ++turn) threads.emplace_back(contend, shared, turn);
      });
    }
    sim::sleep(100ms);
    for (const sim::Process& process : processes) process.kill();
    return count;
  };
  const int with_long_waits = acquisitions(1s);
  EXPECT_GT(acquisitions(2ms), with_long_waits / 5);
}

// Promise: threads that wait behind the first of their process sleep until they are woken.
TEST_F(Liveness, ThreadsBehindTheFirstSleep) {
  const auto shared = client();
  mcl::Lock holder(shared, "key");
  holder.lock();
  std::vector<const sim::Thread*> behind;
  std::vector<std::jthread> threads;
  for (int i = 0; i < 20; ++i) {
    threads.emplace_back([&, i] {
      if (i > 0) behind.push_back(sim::running);
      mcl::Lock lock(shared, "key");
      EXPECT_TRUE(i % 2 == 0 ? lock.try_lock_for(10min) : (lock.lock(), true));
    });
    sim::sleep(10ms);
  }
  EXPECT_EQ(recorder->count(Kind::contended), 20);
  const auto wakes = [&] {
    std::uint64_t sum = 0;
    for (const sim::Thread* thread : behind) sum += thread->ended_waits;
    return sum;
  };
  const std::uint64_t before = wakes();
  sim::sleep(25s);
  EXPECT_LE(wakes() - before, 26U);  // one of them checks on the first once a second
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: one member of a named owner is dead, and other members come and go. Promise: after the
// dead member's lease, another owner gets the lock.
TEST_F(Liveness, ADeadMemberKeepsNobodyOut) {
  const mcl::LockOptions member{.owner = mcl::OwnerId::named("team")};
  held_elsewhere({"key"}, member).kill();
  int joined = 0;
  const sim::Process others([&] {
    for (mcl::RLock lock(client(), "key", member);; sim::sleep(250ms)) {
      if (!lock.try_lock()) continue;
      ++joined;
      sim::sleep(250ms);
      lock.unlock();
    }
  });
  mcl::Lock outside(client(), "key");
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { outside.lock(); }), 30s, 34'800ms));
  EXPECT_GE(joined, 59);
  others.kill();
}

// Promise: the next waiter in the local queue does not take over the pause of the one before it,
// nor its restart guard.
TEST_F(Liveness, TheNextLocalWaiterHasItsOwnPauseAndItsOwnGuard) {
  options.notify = false;
  const auto shared = client();
  held_elsewhere({"key"});
  std::jthread first(
      [&] { EXPECT_FALSE(mcl::Lock(shared, "key", {.interval = 10min}).try_lock_for(1s)); });
  sim::sleep(100ms);
  std::jthread second([&] { lock_once(mcl::Lock(shared, "key", {.interval = 10ms})); });
  first.join();
  sim::sleep(sim::between(1ms, 1s));
  server.ask("delete memcachedlock:key");
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { second.join(); }), 0s, 20ms));

  // The restart guard holds the first waiter back for 30 s. The second one has switched it off.
  server.restart();
  const std::jthread guarded([&](const std::stop_token& stop) {
    EXPECT_THROW(lock_once(mcl::Lock(shared, "other"), stop), mcl::Cancelled);
  });
  sim::sleep(1s);
  EXPECT_EQ(recorder->count(Kind::restart_seen), 1);
  mcl::Lock unguarded(shared, "other", {.restart_guard = mcl::RestartGuard::off});
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { unguarded.lock(); }), 0s, 10ms));
}

// Fault: a server loses its memory while threads of a process wait in the queue. Promise: once the
// restart guard lets them, they hold the lock one at a time.
TEST_F(Liveness, ThreadsThatWaitForTheGuardShareNoToken) {
  const auto shared = client();
  held_elsewhere({"key"}, {.renew = false});
  int inside = 0;
  std::vector<std::jthread> threads;
  for (int i = 0; i < 4; ++i) {
    threads.emplace_back([&] {
      mcl::Lock lock(shared, "key");
      lock.lock();
      EXPECT_EQ(++inside, 1);
      sim::sleep(1s);
      --inside;
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
  }
  sim::sleep(100ms);
  EXPECT_EQ(recorder->count(Kind::contended), 4);
  server.ask("flush_all");
  EXPECT_FALSE(mcl::Lock(shared, "another").try_lock());  // which closes the guard
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { threads.clear(); }), 34s, 38'500ms));
}

// Fault: the answer to a release is lost, and another client acquires the lock at once. Promise:
// release() does not report a loss.
TEST_F(Liveness, AnUnansweredReleaseIsNotReportedAsLost) {
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    FaultProxy proxy(server.port());
    mcl::Lock lock(mcl::MemcachedClient(proxy.address(), {.protocol = protocol}), "key");
    lock.lock();
    const sim::Process taker([&] {
      mcl::Lock other(client(), "key");
      sim::sleep(10ms);
      EXPECT_TRUE(other.try_lock());
      sim::sleep(1s);
      EXPECT_EQ(other.release(), mcl::Release::released);
    });
    server.delay_after("cas", 20ms);
    proxy.arm({.fault = Fault::cut_reply});
    EXPECT_NE(lock.release(), mcl::Release::lost);
    EXPECT_TRUE(proxy.struck());
    EXPECT_NE(server.get("memcachedlock:key"), "");
  }
}

// Promise: connecting has a limit of its own, which may be longer than a request's.
TEST_F(Liveness, AConnectionMayTakeLongerThanARequest) {
  options.connect_timeout = 20s;
  mcl::Lock lock(client(), "key");
  sim::partition(&server.host(), sim::anyone, 5s);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 5s, 7'010ms));
}

// Fault: a firewall forgets all idle connections. Promise: only one request fails, and the client
// replaces them all.
TEST_F(Liveness, ConnectionsThatAFirewallForgotCostOneRequest) {
  const auto shared = client();
  const auto connections_opened_by_eight_threads = [&] {
    const long before = server.counted({"total_connections"});
    server.pause(100ms);
    std::vector<std::jthread> threads;
    for (int i = 0; i < 8; ++i) threads.emplace_back([&] { (void)mcl::inspect(shared, "key"); });
    threads.clear();
    return server.counted({"total_connections"}) - before;
  };
  EXPECT_EQ(connections_opened_by_eight_threads(), 8);
  EXPECT_EQ(connections_opened_by_eight_threads(), 0);
  sim::partition(&server.host(), sim::anyone);
  EXPECT_THROW((void)mcl::inspect(shared, "key"), mcl::Unavailable);
  sim::heal_network();
  EXPECT_EQ(connections_opened_by_eight_threads(), 8);
}

// Promise: a reservation ends with its process, not when its time is over.
TEST_F(Liveness, ExitFreesWhatIsReserved) {
  sim::Process([&] {
    mcl::ZLock<Conflict> lock(client(), "key");
    lock.lock();
    lock.reserve();
    EXPECT_NE(server.get("memcachedlock:key"), "");
    sim::this_process::exit();
  }).join();
  EXPECT_EQ(server.get("memcachedlock:key"), "");
  EXPECT_TRUE(sim::is_within(sim::now(), 0s, 30ms));
}

/// Asks for another lock when it is notified of a loss.
struct WantsALock : mcl::Observer {
  explicit WantsALock(const mcl::MemcachedClient& its_client) : client(its_client) {}
  void on_event(const mcl::Event& event) override {
    if (event.kind != Kind::lost) return;
    mcl::Lock other(client, "other");
    EXPECT_FALSE(other.try_lock_for(1h));
    EXPECT_THROW(other.lock(), mcl::WouldDeadlock);
    has_asked = true;
  }
  const mcl::MemcachedClient client;
  bool has_asked = false;
};

// Fault: a callback in a background thread asks for a lock that is held. Promise: it does not wait,
// because the thread must renew other leases.
TEST_F(Liveness, ACallbackInTheBackgroundWaitsForNoLock) {
  held_elsewhere({"other"}, {.renew = true});
  const auto wants = std::make_shared<WantsALock>(client());
  options.observer = wants;
  mcl::Lock lock(client(), "key", {.renew = false});
  lock.lock();
  const auto lost = lock.lost();
  sim::sleep(29'510ms);
  EXPECT_TRUE(wants->has_asked);
  EXPECT_TRUE(lost.stop_requested());
}

}  // namespace
}  // namespace liveness_test
