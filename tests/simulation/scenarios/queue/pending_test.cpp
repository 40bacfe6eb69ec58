// The calls of a process for one key have a limit, take turns without memcached, and reuse an
// entry.
#include <algorithm>
#include <map>
#include <memcachedlock/transaction.hpp>
#include <memcachedlock/with_lockable.hpp>
#include <set>
#include <shared_mutex>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace pending_test {
namespace {

using Work = std::function<void()>;

class Calls : public testing::Test {
 protected:
  Calls() {
    mcl::with_zlock<Conflict>(client, "first", [] {})();
  }

  [[nodiscard]] auto wrapped(const Work& work, const std::string& key = "key") const {
    return mcl::with_zlock<Conflict>(client, key, work, options);
  }
  /// Returns when the call works, or waits.
  void start(const Work& work, const std::string& key = "key") {
    threads.emplace_back(wrapped(work, key));
    sim::sleep(2ms);
  }
  void start(sim::Time length) {
    start([length] { sim::sleep(length); });
  }
  void call() const {
    wrapped([] {})();
  }

  sim::Server server;
  std::map<mcl::WarningKind, std::string> warnings;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{
      server.address(),
      {.observer = std::make_shared<mcl::WarningObserver>(
           recorder, [this](auto kind, std::string_view line) { warnings[kind] = line; })}};
  mcl::ZLockOptions options;
  std::vector<std::jthread> threads;
};

class MaxPending : public Calls {
 protected:
  MaxPending() { options.max_pending = 2; }
  void fill() {
    start(100ms);
    start(100ms);
  }
};

TEST_F(MaxPending, RefusesEachKindOfAcquireWithoutARequest) {
  fill();
  server.pause(50ms);
  mcl::Lock lock(client, "key", {.max_pending = 2});
  mcl::LockSet set(client, {"a", "key", "z"}, {.max_pending = 2});
  const sim::Time began = sim::now();
  EXPECT_THROW(call(), mcl::Overloaded);
  EXPECT_THROW(wrapped([] {}).with_deadline(std::chrono::steady_clock::now() + 1s)(),
               mcl::Overloaded);
  EXPECT_FALSE(wrapped([] {}).try_call());
  EXPECT_THROW(lock.lock(), mcl::TimedOut);
  EXPECT_THROW(lock.lock_shared(), mcl::Overloaded);
  const auto the_lock = [&](const std::string&) -> mcl::Lock& { return lock; };
  const Work nothing = [] {};
  EXPECT_THROW(mcl::with_lockable(the_lock, "key", nothing, 1s)(), mcl::Overloaded);
  const auto zlock = [&](const std::string& key) {
    return mcl::ZLock<Conflict>(client, key, options);
  };
  EXPECT_THROW(mcl::with_lockable(zlock, "key", nothing, 1s)(), mcl::Overloaded);
  EXPECT_FALSE(lock.try_lock_for(std::chrono::hours::max()));
  EXPECT_THROW(set.lock(), mcl::Overloaded);
  EXPECT_THROW(event_loop::acquire(set).get(), mcl::Overloaded);
  EXPECT_FALSE(event_loop::acquire(lock, 1s).get());
  options.transaction = mcl::Transaction::outside;
  EXPECT_THROW(call(), mcl::Overloaded);
  EXPECT_LT(sim::now() - began, 5ms);

  EXPECT_EQ(recorder->count(mcl::GiveUp::overloaded), 12);
  EXPECT_NE(warnings[mcl::WarningKind::overloaded].find("\"key\""), std::string::npos);
  EXPECT_TRUE(mcl::Lock(client, "a", {.max_pending = 1}).try_lock());
  threads.clear();
  EXPECT_TRUE(set.try_lock());
}

TEST_F(MaxPending, CountsCallsThatRunUnlockedAndHaveNoLimit) {
  server.stop();
  options.max_pending = 0;
  fill();
  options.max_pending = 2;
  EXPECT_THROW(call(), mcl::Overloaded);
  sim::sleep(100ms);
  EXPECT_NO_THROW(call());
}

TEST_F(MaxPending, ForgetsAcquiresThatHaveFailed) {
  start(1s);
  mcl::Lock lock(client, "key", {.max_pending = 2});
  for (int round = 0; round < 2; ++round) {
    EXPECT_FALSE(lock.try_lock_for(10ms));
    EXPECT_FALSE(event_loop::acquire(lock, 10ms).get());
  }
  server.stop();
  for (int round = 0; round < 2; ++round) EXPECT_THROW(lock.lock(), mcl::Unavailable);
  EXPECT_EQ(recorder->count(mcl::GiveUp::overloaded), 0);
}

TEST_F(MaxPending, CountsAnOwnerOnceAndLetsItEnterAgain) {
  for (const bool is_locked : {true, false}) {
    if (!is_locked) server.stop();
    EXPECT_NO_THROW(wrapped(wrapped([&] {
      start(1ms);
      call();
    }))());
    threads.clear();
  }
}

TEST_F(MaxPending, CountsEachWaitingThreadOfOneOwner) {
  start(100ms);
  options.owner = mcl::OwnerId::unique();
  start(1ms);
  EXPECT_THROW(call(), mcl::Overloaded);
}

TEST_F(MaxPending, RefusesNoLaterAttempt) {
  server.stop();
  int attempts = 0;
  wrapped([&] {
    options.max_pending = 0;
    fill();
    if (++attempts < 3) throw Conflict();
  })();
  EXPECT_EQ(attempts, 3);
}

struct EmptyTransaction {
  explicit EmptyTransaction(int& /*connection*/) {}
  void commit() {}
  void abort() {}
};

TEST_F(MaxPending, RefusesNoLaterAttemptOfAnOuterTransaction) {
  options.transaction = mcl::Transaction::outside;
  const auto write = wrapped([] {});
  options = {};
  server.stop();

  int attempts = 0;
  using Transaction = mcl::LockedTransaction<EmptyTransaction, Conflict>;
  mcl::run_transaction<Transaction>(attempts, [&](Transaction&) {
    if (++attempts == 2) throw Conflict();  // before it has reached the key
    write();
    if (attempts == 1) {
      fill();
      throw Conflict();
    }
    EXPECT_THROW(write(), mcl::Overloaded);
  });
  EXPECT_EQ(attempts, 3);
}

TEST_F(MaxPending, RefusesTheNextTransactionOfALongLivedDeferredWaits) {
  options.transaction = mcl::Transaction::outside;
  const auto write = wrapped([] {});
  options = {};
  mcl::DeferredWaits waits;
  write();
  fill();
  waits.wait();
  EXPECT_THROW(write(), mcl::Overloaded);
}

TEST_F(MaxPending, LetsAnOwnerResumeItsReservation) {
  mcl::ZLock<Conflict> lock(client, "key", options);
  lock.lock();
  lock.reserve();
  fill();
  EXPECT_TRUE(lock.try_lock());
}

TEST_F(MaxPending, MustNotBeNegative) {
  options.max_pending = -1;
  EXPECT_THROW(call(), mcl::InvalidOption);
}

using LongQueue = Calls;

TEST_F(LongQueue, WarnsAndNamesTheOption) {
  for (int count = 0; count < 45; ++count) {
    start(400ms);
    sim::sleep(100ms);
  }
  const std::string& line = warnings[mcl::WarningKind::long_queue];
  EXPECT_NE(line.find("\"key\""), std::string::npos);
  EXPECT_NE(line.find("max_pending"), std::string::npos);
  EXPECT_EQ(line.find("threads"), std::string::npos);  // the calls may be coroutines
}

TEST_F(LongQueue, CountsReadersOnlyWhileTheyWait) {
  const auto read_for_four_seconds = [&] {
    for (int count = 0; count < 40; ++count) {
      threads.emplace_back([&] {
        mcl::ZLock<Conflict> lock(client, "key");
        const std::shared_lock reading(lock);
        sim::sleep(1'200ms);
      });
      sim::sleep(110ms);
    }
    threads.clear();
  };
  read_for_four_seconds();
  EXPECT_FALSE(warnings.contains(mcl::WarningKind::long_queue));
  start(5s);
  read_for_four_seconds();
  EXPECT_TRUE(warnings.contains(mcl::WarningKind::long_queue));
}

TEST_F(LongQueue, IsQuietAboutSpikesThatDrain) {
  for (int spike = 0; spike < 2; ++spike) {
    for (int count = 0; count < 50; ++count) start(100ms);
    sim::sleep(4'800ms);
  }
  threads.clear();
  EXPECT_TRUE(warnings.empty());
}

class Turns : public Calls {
 protected:
  Turns() { server.stop(); }
};

TEST_F(Turns, ComeInOrderAndAreReportedAsUnlocked) {
  std::vector<int> order;
  for (int call = 0; call < 4; ++call) {
    start([&order, call] {
      order.push_back(call);
      sim::sleep(300ms);
      order.push_back(call);
    });
  }
  EXPECT_LT(sim::time_of(wrapped([] {}, "other")), 5ms);
  mcl::with_zlock<Conflict>(client, "key",
                            [](const mcl::Lease& lease) { EXPECT_FALSE(lease.owns_lock()); })();
  EXPECT_EQ(order, (std::vector{0, 0, 1, 1, 2, 2, 3, 3}));
  EXPECT_EQ(recorder->count(mcl::EventKind::proceeded_unlocked), 6);
}

TEST_F(Turns, OfASlowCallDelayItsKeyOnce) {
  for (const auto timeout : {30'000ms, 100ms}) {
    options.timeout = timeout;
    start(8s);
    for (int count = 0; count < 4; ++count) start(2ms);
    const auto turn = std::min(timeout, 400ms);
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { call(); }), turn - 10ms, turn + 10ms));
    EXPECT_LT(sim::time_of([&] { call(); }), 5ms);
  }
}

TEST_F(Turns, AreKeptForALaterAttemptOrTakenAgain) {
  std::string order;
  wrapped([&] {
    order += 'a';
    if (order == "a") start([&] { sim::sleep(100ms), order += 'b'; });
    if (order == "aa") sim::sleep(420ms);
    if (order.size() < 3) throw Conflict();
  })();
  EXPECT_EQ(order, "aaba");
}

TEST_F(Turns, EndWithTheLockOnceMemcachedIsBack) {
  start(300ms);
  start([&] { EXPECT_NE(server.get("memcachedlock:key"), ""); });
  server.start();
  wrapped([] {}, "other")();
  threads.clear();
}

TEST_F(Turns, FailNoCall) {
  start(1s);
  const sim::Time began = sim::now();
  int runs = 0;
  const Work work = [&] { ++runs; };
  EXPECT_TRUE(wrapped(work).try_call());
  wrapped(work).with_deadline(std::chrono::steady_clock::now() + 100ms)();
  options.max_wait = 100ms;
  wrapped(work)();
  EXPECT_EQ(runs, 3);
  EXPECT_LT(sim::now() - began, 100ms);
}

TEST_F(Turns, DoNotCostACallWithATimeLimitAFreeLock) {
  start(1s);
  server.start();
  threads.emplace_back([&] {
    sim::sleep(50ms);
    mcl::ZLock<Conflict> rival(client, "key");
    if (rival.try_lock()) sim::sleep(3s);
  });
  options.max_wait = 1s;
  EXPECT_NO_THROW(wrapped([] { sim::sleep(100ms); })());
}

TEST_F(Turns, LeaveACallWithADeadlineTimeForANetworkTimeout) {
  const mcl::MemcachedClient patient(server.address(), {.operation_timeout = 900ms});
  const auto write = [&](const Work& work) {
    return mcl::with_zlock<Conflict>(patient, "key", work);
  };
  threads.emplace_back(write([] { sim::sleep(2s); }));
  sim::sleep(2ms);
  server.start();
  std::jthread stall([&] { server.pause(2s); });
  sim::sleep(1ms);
  const sim::Time began = sim::now();
  write([] {}).with_deadline(std::chrono::steady_clock::now() + 1s)();
  EXPECT_LT(sim::now() - began, 1s);
  threads.clear();
}

TEST_F(Turns, KeepToTheLimitsOfACallInItsLaterAttempts) {
  start(1s);
  int runs = 0;
  const auto write = wrapped([&] {
    if (++runs % 2 == 1) throw Conflict();
  });
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(write.try_call()); }), 10ms);
  EXPECT_LT(sim::time_of(write.with_deadline(std::chrono::steady_clock::now() + 200ms)), 100ms);
  EXPECT_EQ(runs, 4);
}

TEST_F(Turns, AreNotForReaders) {
  mcl::ZLock<Conflict> first(client, "key");
  first.lock_shared();
  std::jthread([&] {
    mcl::ZLock<Conflict> second(client, "key");
    EXPECT_LT(sim::time_of([&] { second.lock_shared(); }), 5ms);
  }).join();
}

TEST_F(Turns, DelayNoNestedCallAndNoEventLoop) {
  start(1s);
  EXPECT_LT(sim::time_of(wrapped([&] { call(); }, "outer")), 5ms);
  mcl::ZLock<Conflict> lock(client, "key");
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(event_loop::acquire(lock).get()); }), 5ms);
  EXPECT_LT(sim::time_of([&] { lock.lock(); }), 5ms);
}

TEST_F(Turns, OfLaterKeysAreFreeWhileASetWaits) {
  start([] { sim::sleep(300ms); }, "a");
  const auto keys = [] { return std::vector<std::string>{"a", "key"}; };
  threads.emplace_back(mcl::with_zlock<Conflict>(client, keys, [] {}, {.max_wait = 10s}));
  sim::sleep(10ms);
  EXPECT_LT(sim::time_of([&] { call(); }), 10ms);
}

TEST_F(Turns, EndWhenTheCallJoinsTheQueueInMemcached) {
  start(300ms);
  for (const char* const owner : {"first", "second", "third"}) {
    options.owner = mcl::OwnerId::named(owner);  // A named owner does not use the local queue.
    start(1ms);
  }
  server.start();
  const sim::Process rival([&] {
    const mcl::MemcachedClient unpaused(server.address(), {.restart_window = 0s});
    mcl::with_zlock<Conflict>(unpaused, "key", [] { sim::sleep(2s); })();
  });
  sim::sleep(350ms);
  EXPECT_EQ(sim::waiters(server), 3);
}

// Each attempt fails only for this key, so the circuit breaker stays closed. It also outlasts the
// call's turn, so the call has to wait for another one.
TEST_F(Calls, AcquireOnlyOnceMoreAfterTheirTurn) {
  constexpr int count = 4;
  options.timeout = 100ms;  // A turn is no longer than the lease.
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command != "add" || !key.ends_with(":key")) return;
    (void)server.ask("delete memcachedlock:key");
    sim::sleep(120ms);
  };
  for (int call = 0; call < count; ++call) {
    options.owner = mcl::OwnerId::named(std::to_string(call));  // This avoids the local queue.
    start(300ms);
  }
  sim::sleep(20s);
  server.after_command = nullptr;
  threads.clear();
  EXPECT_GT(recorder->count(mcl::EventKind::unavailable), count);
  EXPECT_LE(recorder->count(mcl::EventKind::unavailable), 2 * count);
}

TEST_F(Turns, AreTakenForEachKeyOfASet) {
  start(100ms);
  const auto keys = [] { return std::vector<std::string>{"a", "key"}; };
  EXPECT_TRUE(
      sim::is_within(sim::time_of(mcl::with_zlock<Conflict>(client, keys, [] {})), 95ms, 105ms));
}

/// Records the outcome events, and checks that each `contended` event has one matching end.
class Outcomes : public mcl::Observer {
 public:
  void on_event(const mcl::Event& event) override {
    using enum mcl::EventKind;
    if (event.kind == unavailable && on_failure) on_failure();
    if (event.kind == contended) open_waits.insert(event.wait);
    if (event.ends_contention) {
      const auto wait = open_waits.find(event.wait);
      ASSERT_NE(wait, open_waits.end());
      open_waits.erase(wait);
    }
    if (event.kind == acquired || event.kind == given_up || event.kind == proceeded_unlocked)
      by_thread[std::this_thread::get_id()].push_back(event);
  }
  /// Returns the outcomes of the calling thread since the last call.
  std::vector<mcl::Event> take() {
    return std::exchange(by_thread[std::this_thread::get_id()], {});
  }

  Work on_failure;
  std::multiset<std::uint64_t> open_waits;
  std::map<std::thread::id, std::vector<mcl::Event>> by_thread;
};

class ShortOutage : public testing::Test {
 protected:
  ShortOutage() {
    write([](const mcl::Lease&) {});
  }
  ~ShortOutage() override {
    threads.clear();
    EXPECT_EQ(wrong_outcomes, 0);
    EXPECT_EQ(short_durations, 0);
    EXPECT_TRUE(outcomes->open_waits.empty());
  }

  /// Makes one call, and checks that it reports one outcome, which covers its whole wait.
  void write(const std::function<void(const mcl::Lease&)>& work, const std::stop_token& stop = {}) {
    const sim::Time began = sim::now();
    const auto expect_outcome = [&](mcl::EventKind kind, mcl::GiveUp reason) {
      const auto events = outcomes->take();
      if (events.size() != 1 || events[0].kind != kind || events[0].give_up != reason) {
        ++wrong_outcomes;
      } else if (events[0].duration < sim::now() - began - 10ms) {
        ++short_durations;
      }
    };
    try {
      mcl::with_zlock<Conflict>(client, "key", [&](const mcl::Lease& lease) {
        using enum mcl::EventKind;
        expect_outcome(lease.fencing_token() ? acquired : proceeded_unlocked, mcl::GiveUp::none);
        work(lease);
      }).with_stop(stop)();
    } catch (const mcl::Cancelled&) {
      expect_outcome(mcl::EventKind::given_up, mcl::GiveUp::cancelled);
      ++cancelled;
    }
  }

  /// Restarts the server when `waiter` fails, and delays `waiter` until the breaker has closed.
  void stop_server_until_failure_of(const std::jthread& waiter) {
    outcomes->on_failure = [this, id = waiter.get_id()] {
      if (std::this_thread::get_id() != id) return;
      server.start();
      sim::sleep(100ms);
    };
    server.stop();
  }

  /// Runs 16 threads on one key during `fault`, and checks that their calls begin in FIFO order.
  void expect_order_during(sim::Time length, const Work& fault) {
    constexpr int count = 16;
    std::vector<int> order;
    int arrivals = 0;
    sim::Time longest{};
    bool is_locked = false;
    for (int thread = 0; thread < count; ++thread) {
      threads.emplace_back([&](const std::stop_token& stop) {
        while (!stop.stop_requested()) {
          const sim::Time began = sim::now();
          write([&, ticket = arrivals++](const mcl::Lease& lease) {
            order.push_back(ticket);
            longest = std::max(longest, sim::now() - began);
            is_locked = lease.owns_lock();
            sim::sleep(20ms);
          });
          sim::sleep(5ms);
        }
      });
      sim::sleep(3ms);
    }
    sim::sleep(1s);
    const sim::Time usual = longest;
    fault();
    sim::sleep(2s);
    for (std::jthread& thread : threads) thread.request_stop();
    threads.clear();
    EXPECT_TRUE(std::ranges::is_sorted(order)) << testing::PrintToString(order);
    EXPECT_LT(longest, usual + length + 500ms);
    EXPECT_TRUE(is_locked);
  }

  sim::Server server;
  const std::shared_ptr<Outcomes> outcomes = std::make_shared<Outcomes>();
  // A restart pause would reorder the calls, because they see their leases.
  const mcl::MemcachedClient client{
      server.address(),
      {.connect_timeout = 100ms, .operation_timeout = 100ms, .restart_window = 0s, .observer = outcomes}};
  int wrong_outcomes = 0;
  int short_durations = 0;
  int cancelled = 0;
  std::vector<std::jthread> threads;
};

TEST_F(ShortOutage, KeepsTheOrderAcrossAStall) {
  for (const auto length : {150ms, 1'000ms})
    expect_order_during(length, [&] { server.pause(length); });
}

TEST_F(ShortOutage, KeepsTheOrderAcrossARestart) {
  expect_order_during(200ms, [&] {
    server.stop();
    sim::sleep(200ms);
    server.start();
  });
}

TEST_F(ShortOutage, KeepsTheOrderIfItEndsWhileWaitersAreStillLeavingTheQueue) {
  std::vector<int> order;
  int locked_calls = 0;
  for (int call = 0; call < 6; ++call) {
    threads.emplace_back([&, call] {
      write([&](const mcl::Lease& lease) {
        order.push_back(call);
        if (lease.owns_lock()) ++locked_calls;
        sim::sleep(call == 0 ? 30ms : 300ms);
      });
    });
    sim::sleep(2ms);
  }
  stop_server_until_failure_of(threads[3]);
  threads.clear();
  EXPECT_EQ(order, (std::vector{0, 1, 2, 3, 4, 5}));
  EXPECT_EQ(locked_calls, 5);
}

TEST_F(ShortOutage, KeepsTheOrderIfItEndsAsTheFirstWaiterFails) {
  std::vector<int> order;
  for (int call = 0; call < 6; ++call) {
    threads.emplace_back([&, call] {
      write([&](const mcl::Lease&) {
        order.push_back(call);
        sim::sleep(30ms);
      });
    });
    sim::sleep(2ms);
  }
  stop_server_until_failure_of(threads[1]);
  threads.clear();
  EXPECT_EQ(order, (std::vector{0, 1, 2, 3, 4, 5}));
}

TEST_F(ShortOutage, KeepsTheOrderOfWaitersWhileALaterCallHasTheTurn) {
  std::vector<int> order;
  for (int call = 0; call < 4; ++call) {
    threads.emplace_back([&, call] {
      write([&](const mcl::Lease&) {
        order.push_back(call);
        sim::sleep(30ms);
      });
    });
    sim::sleep(2ms);
  }
  stop_server_until_failure_of(threads[2]);
  EXPECT_TRUE(mcl::with_zlock<Conflict>(client, "key", [] { sim::sleep(300ms); }).try_call());
  threads.clear();
  EXPECT_EQ(order, (std::vector{0, 1, 2, 3}));
}

TEST_F(ShortOutage, LocksAWaiterThatFindsItsTurnFreeAfterTheRecovery) {
  std::vector<bool> locked;
  for (int call = 0; call < 3; ++call) {
    threads.emplace_back([&] {
      write([&](const mcl::Lease& lease) {
        locked.push_back(lease.owns_lock());
        sim::sleep(30ms);
      });
    });
    sim::sleep(2ms);
  }
  stop_server_until_failure_of(threads[2]);
  threads.clear();
  EXPECT_EQ(locked, (std::vector{true, false, true}));
}

TEST_F(ShortOutage, ReportsOneOutcomeThatIncludesTheWaitForATurn) {
  server.stop();
  std::vector<bool> locked;
  for (int call = 0; call < 4; ++call) {
    threads.emplace_back([&] {
      write([&](const mcl::Lease& lease) {
        locked.push_back(lease.owns_lock());
        sim::sleep(200ms);
      });
    });
    sim::sleep(2ms);
  }
  sim::sleep(300ms);
  server.start();
  threads.clear();
  EXPECT_EQ(locked, (std::vector{false, false, true, true}));
}

// The timeout of a fail-closed lock leaves the circuit breaker closed. The fail-open calls that
// were queued behind that lock must still not contact the hung server again after their turns.
TEST_F(ShortOutage, CostsOneTimeoutForCallsThatAreQueuedBehindAFailClosedLock) {
  sim::Process([&] {
    mcl::Lock holder(mcl::MemcachedClient(server.address()), "key");
    holder.lock();
    sim::this_process::kill();
  }).join();

  sim::Time timed_out_at{};
  threads.emplace_back([&] {
    mcl::Lock fail_closed(client, "key");
    EXPECT_THROW(fail_closed.lock(), mcl::Unavailable);
    timed_out_at = sim::now();
  });
  for (int call = 0; call < 3; ++call) {
    sim::sleep(10ms);
    threads.emplace_back([&] { write([](const mcl::Lease&) { sim::sleep(20ms); }); });
  }
  sim::sleep(10ms);
  server.pause(10s);
  threads.clear();
  EXPECT_LT(sim::now() - timed_out_at, client.options().operation_timeout);
}

TEST_F(ShortOutage, CancelsCallsThatWaitForATurn) {
  const std::stop_source shutdown;
  int runs = 0;
  const auto start_three = [&] {
    for (int call = 0; call < 3; ++call) {
      threads.emplace_back([&] {
        write([&](const mcl::Lease&) { ++runs, sim::sleep(350ms); }, shutdown.get_token());
      });
      sim::sleep(2ms);
    }
  };
  start_three();  // two of them wait for the lock when the outage begins
  server.stop();
  sim::await([&] { return runs == 2; });
  start_three();
  std::stop_source(shutdown).request_stop();
  sim::sleep(10ms);
  EXPECT_EQ(cancelled, 4);
  threads.clear();
  EXPECT_EQ(runs, 2);
}

/// The parameter is `timeout`: a lease that grows, and one that does not.
class ReusedEntry : public Calls, public testing::WithParamInterface<int> {
 protected:
  ReusedEntry() { options = {.timeout = GetParam() * 1ms, .max_pending = 100}; }

  /// Lets the calls queue behind one that holds the key for 20 ms.
  void queue(int count, const Work& work) {
    start(20ms);
    for (int call = 0; call < count; ++call) threads.emplace_back(wrapped(work));
    sim::sleep(15ms);
  }
  [[nodiscard]] sim::Process start_rival(const Work& work) const {
    return sim::Process(
        [this, work] { mcl::with_lock(mcl::MemcachedClient(server.address()), "key", work)(); });
  }
};
INSTANTIATE_TEST_SUITE_P(Timeouts, ReusedEntry, testing::Values(30'000, 500));

TEST_P(ReusedEntry, TakesOneRequestForEachGroup) {
  const auto round_trips = [&] {
    queue(26, [] { sim::sleep(1ms); });
    const int before = recorder->round_trips();
    threads.clear();
    return recorder->round_trips() - before;
  };
  EXPECT_LE(round_trips(), 5);
  options.max_pending = 0;
  EXPECT_LE(round_trips(), 5);
}

TEST_P(ReusedEntry, GivesWayToAnotherProcess) {
  int calls = 0;
  queue(40, [&] {
    ++calls;
    sim::sleep(2ms);
  });
  start_rival([&] { EXPECT_LE(calls, 8); }).join();
  threads.clear();
}

TEST_P(ReusedEntry, ShowsCodeAHigherTokenAndItsWholeTimeout) {
  mcl::FencingToken last;
  const auto look = [&](const mcl::Lease& lease) {
    EXPECT_LT(std::exchange(last, lease.fencing_token()), lease.fencing_token());
    EXPECT_GT(lease.remaining(), options.timeout - 5ms);
  };
  queue(40, [&] {
    sim::sleep(1ms);
    if (sim::chance(0.4)) return;
    if (sim::chance(0.5)) return mcl::with_rlock(client, "key", look, options.timeout)();
    mcl::with_zlock<Conflict>(client, "key", look, options)();
  });
  mcl::with_zlock<Conflict>(client, "key", look, options)();
  threads.clear();
}

TEST_P(ReusedEntry, LastsForTheTimeoutOfItsLastCall) {
  bool is_done = false;
  queue(1, [&] {
    sim::sleep(options.timeout - 10ms);
    is_done = true;
  });
  start_rival([&] { EXPECT_TRUE(is_done); }).join();
  threads.clear();
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

}  // namespace
}  // namespace pending_test
