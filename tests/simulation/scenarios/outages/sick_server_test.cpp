// A server that is slow, starved, turns clients away or is replaced harms with_zlock() no more than
// a dead one.
#include <deque>
#include <map>

#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace sick_server_test {
namespace {

class SickServer : public testing::Test {
 protected:
  SickServer() { sim::set_name("locks.test", {server.ip()}); }

  [[nodiscard]] bool runs_locked() const {
    return mcl::with_zlock<Conflict>(client, "key",
                                     [](const mcl::Lease& lease) { return lease.owns_lock(); })();
  }
  /// Makes a call every 10 ms. Returns which share of the time the calls have taken.
  [[nodiscard]] double share_of_waits(sim::Time length) const {
    sim::Time waited{};
    for (const sim::Time end = sim::now() + length; sim::now() < end; sim::sleep(10ms))
      waited += sim::time_of([&] { (void)runs_locked(); });
    return std::chrono::duration<double>(waited) / length;
  }
  /// A round trip then takes between half of `longest` and all of it.
  static void delay_requests(sim::Time longest) { sim::faults.latency = 100us + longest / 4; }
  /// Delays each read of the keys "a" and "busy", and lets the client measure that.
  void delay_reads(sim::Time delay) {
    server.after_command = [delay](std::string_view command, std::string_view key) {
      if (command == "gets" && (key.ends_with(":a") || key.ends_with(":busy"))) sim::sleep(delay);
    };
    const auto write = mcl::with_zlock<Conflict>(client, "busy", [] {});
    for (int call = 0; call < 15; ++call) write();
  }
  /// Returns whether a third call runs, beside two that fill the queue of their key.
  [[nodiscard]] bool fill_queue(sim::Time delay) {
    delay_reads(delay);
    const auto write =
        mcl::with_zlock<Conflict>(client, "busy", [] { sim::sleep(3ms); }, {.max_pending = 2});
    const std::jthread first(write);
    sim::sleep(1ms);
    const std::jthread second(write);
    sim::sleep(1ms);
    return write.try_call();
  }
  [[nodiscard]] bool has_said(mcl::WarningKind kind, const std::string& text) {
    return !lines[kind].empty() && lines[kind].back().find(text) != std::string::npos;
  }

  sim::Server server{{.ip = "127.0.0.2", .port = 11211}};
  std::map<mcl::WarningKind, std::vector<std::string>> lines;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{"locks.test",
                                    {.connect_timeout = 50ms,
                                     .operation_timeout = 50ms,
                                     .observer = std::make_shared<mcl::WarningObserver>(
                                         recorder, [this](auto kind, std::string_view line) {
                                           lines[kind].emplace_back(line);
                                         })}};
};

TEST_F(SickServer, ThatIsSlowIsSkippedUntilOneLineSaysThatItIsBack) {
  ASSERT_TRUE(runs_locked());
  delay_requests(sim::between(110ms, 900ms));
  EXPECT_LT(share_of_waits(5s), 0.03);
  EXPECT_TRUE(lines[mcl::WarningKind::locks_back].empty());

  delay_requests(0s);
  sim::sleep(2s);
  EXPECT_TRUE(runs_locked() && runs_locked());
  EXPECT_EQ(lines[mcl::WarningKind::locks_back].size(), 1U);
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 0);
}

TEST_F(SickServer, ThatIsStarvedMustProveItselfButMayStayDistant) {
  ASSERT_TRUE(runs_locked());
  {
    const std::jthread throttle([&](const std::stop_token& stop) {
      for (; !stop.stop_requested(); sim::sleep(100ms)) server.pause(90ms);
    });
    EXPECT_LT(share_of_waits(10s), 0.05);
  }
  sim::sleep(100ms);
  delay_requests(45ms);
  sim::sleep(1'900ms);
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, ThatFillsAQueueIsNamedOrSkipped) {
  ASSERT_TRUE(runs_locked());
  EXPECT_FALSE(fill_queue(10ms));
  EXPECT_TRUE(
      has_said(mcl::WarningKind::overloaded, "a round trip to locks.test:11211 takes 10 ms"));
  EXPECT_TRUE(runs_locked());

  sim::sleep(2s);
  (void)fill_queue(40ms);
  sim::sleep(1s);
  EXPECT_FALSE(runs_locked());
  EXPECT_TRUE(has_said(mcl::WarningKind::unlocked_run, "a round trip takes"));
  sim::sleep(1s);
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, ThatIsSkippedAsSlowStillExtendsALeaseForAStrictLevel) {
  mcl::ZLock<Conflict> outer(client, "outer", {.timeout = 5s});
  outer.lock();
  (void)fill_queue(40ms);
  server.after_command = nullptr;
  ASSERT_FALSE(runs_locked());
  mcl::RLock inner(client, "outer");
  EXPECT_NO_THROW(inner.lock());
}

TEST_F(SickServer, ThatHoldsUpASetIsSkippedOnlyWithMaxPending) {
  mcl::Lock rival(mcl::MemcachedClient("locks.test"), "busy");
  const auto keys = [] { return std::vector<std::string>{"a", "busy"}; };
  const auto waits_for_rival = [&](sim::Time delay, int max_pending) {
    delay_reads(delay);
    rival.lock();
    const mcl::ZLockOptions options{.max_wait = 1s, .max_pending = max_pending};
    const auto transfer = mcl::with_zlock<Conflict>(
        client, keys, [] {}, options);
    try {
      transfer();
      return false;
    } catch (const mcl::TimedOut&) {
      rival.unlock();
      return true;
    }
  };
  EXPECT_TRUE(waits_for_rival(10ms, 4));
  EXPECT_TRUE(waits_for_rival(20ms, 0));
  EXPECT_FALSE(waits_for_rival(20ms, 4));
}

TEST_F(SickServer, IsNotSkippedForOneLateAnswerToASet) {
  mcl::Lock rival(mcl::MemcachedClient("locks.test"), "busy");
  rival.lock();
  ASSERT_TRUE(runs_locked());
  sim::sleep(600ms);
  server.pause(25ms);
  const auto keys = [] { return std::vector<std::string>{"a", "busy"}; };
  const mcl::ZLockOptions options{.max_wait = 100ms, .max_pending = 4};
  const auto work = [] {};
  EXPECT_THROW(mcl::with_zlock<Conflict>(client, keys, work, options)(), mcl::TimedOut);
}

TEST_F(SickServer, ThatFailsBrieflyAndOftenEndsTheLogWithItsReturn) {
  for (int outage = 0; outage < 8; ++outage) {
    ASSERT_TRUE(runs_locked());
    server.pause(150ms);
    ASSERT_FALSE(runs_locked());
    sim::sleep(4s);
  }
  ASSERT_TRUE(runs_locked());
  EXPECT_EQ(lines[mcl::WarningKind::locks_back].size(),
            lines[mcl::WarningKind::unlocked_run].size());
  EXPECT_LE(lines[mcl::WarningKind::locks_back].size(), 6U);
}

TEST_F(SickServer, ThatCannotKeepOneKeyStillLocksTheOthers) {
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "add" && key.ends_with("large")) (void)server.ask("delete memcachedlock:large");
  };
  mcl::with_zlock<Conflict>(client, "large", [] {})();
  EXPECT_TRUE(has_said(mcl::WarningKind::unlocked_run, "does not retain"));
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, ThatIsFullGetsFewWritesPerCall) {
  ASSERT_TRUE(runs_locked());
  int writes = 0;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command != "add" || !key.ends_with(":key")) return;
    ++writes;
    (void)server.ask("delete memcachedlock:key");
  };
  for (int call = 0; call < 100; ++call, sim::sleep(5ms)) EXPECT_FALSE(runs_locked());
  EXPECT_LT(writes, 400);

  server.after_command = nullptr;
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, IsNotSkippedForAShortStallBesideABusyKey) {
  const auto write =
      mcl::with_zlock<Conflict>(client, "busy", [] { sim::sleep(5ms); }, {.max_pending = 4});
  std::vector<std::jthread> writers(4);
  for (std::jthread& one : writers) {
    one = std::jthread([&](const std::stop_token& stop) {
      while (!stop.stop_requested()) write();
    });
  }
  for (int stall = 0; stall < 10; ++stall) {
    sim::sleep(300ms);
    server.pause(40ms);
    EXPECT_TRUE(runs_locked());
  }
}

TEST_F(SickServer, ThatTurnsClientsAwayIsNotAskedByEachCall) {
  sim::faults.latency = 2ms;
  server.is_full = true;
  EXPECT_LT(share_of_waits(3s), 0.03);
  EXPECT_TRUE(has_said(mcl::WarningKind::unlocked_run, "(-c)"));

  server.is_full = false;
  EXPECT_TRUE(mcl::Lock(client, "strict").try_lock());
  sim::sleep(300ms);
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, WhoseNameIsUnknownIsNotLookedUpByEachCall) {
  sim::set_name("locks.test", {}, 10ms);
  EXPECT_LT(share_of_waits(3s), 0.03);
}

TEST_F(SickServer, ThatRefusesConnectionsIsNotLookedUpByEachCall) {
  sim::set_name("locks.test", {server.ip()}, 10ms);
  for (int outage = 0; outage < 2; ++outage) {  // before and after the client's first contact
    server.stop();
    EXPECT_LT(share_of_waits(3s), 0.03);
    server.start();
    sim::sleep(300ms);
    EXPECT_TRUE(runs_locked());
    (void)share_of_waits(4s);
  }
}

TEST_F(SickServer, ThatRefusesConnectionsIsSkippedByItsIpAddressToo) {
  const auto write =
      mcl::with_zlock<Conflict>(mcl::MemcachedClient(server.address()), "key", [] {});
  sim::faults.latency = 1ms;
  server.stop();
  write();
  for (int call = 0; call < 100; ++call, sim::sleep(100ms)) EXPECT_LT(sim::time_of(write), 1ms);
}

TEST_F(SickServer, ThatRefusesProbesIsReportedWithTheKeyOfTheCall) {
  struct LastError : mcl::Observer {
    void on_event(const mcl::Event& event) override {
      if (event.kind == mcl::EventKind::proceeded_unlocked) text = event.detail;
    }
    std::string text;
  };
  const auto error = std::make_shared<LastError>();
  const auto write = mcl::with_zlock<Conflict>(
      mcl::MemcachedClient("locks.test", {.observer = error}), "mine", [] {});
  server.stop();
  write();
  sim::sleep(1s);
  write();
  EXPECT_TRUE(error->text.ends_with("(key \"mine\")")) << error->text;
}

// The release moves to a new connection, on which its CAS id is not valid, so it sends no `cas`.
TEST_F(SickServer, IsNotTimedByARequestThatSendsNothing) {
  struct RoundTripCheck : mcl::Observer {
    void on_event(const mcl::Event& /*event*/) override {}
    void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds duration) override {
      EXPECT_GE(duration, 5ms);
    }
  };
  bool should_disconnect = false;
  server.lets_pass = [&](const sim::Host&) {
    sim::sleep(5ms);
    return !std::exchange(should_disconnect, false);
  };
  mcl::Lock lock(
      mcl::MemcachedClient("locks.test", {.observer = std::make_shared<RoundTripCheck>()}), "key");
  lock.lock();
  should_disconnect = true;
  EXPECT_EQ(lock.release(), mcl::Release::released);
  server.stop();
}

TEST_F(SickServer, IsTriedByTheFirstCallAfterTheProbesHaveStopped) {
  server.stop();
  ASSERT_FALSE(runs_locked());
  sim::sleep(6s);
  server.start();
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, ThatHangsStaysSkippedDuringAProbeWithALongTimeout) {
  const mcl::MemcachedClient patient("locks.test",
                                     {.connect_timeout = 8s, .operation_timeout = 8s});
  const auto write = mcl::with_zlock<Conflict>(patient, "key", [] {});
  write();
  server.pause(60s);
  write();
  for (int call = 0; call < 20; ++call, sim::sleep(1s)) EXPECT_LT(sim::time_of(write), 1ms);
}

/// Every round trip takes 18 ms, and another client holds the key "busy".
class SlowServer : public SickServer {
 protected:
  void SetUp() override {
    ASSERT_TRUE(runs_locked());
    sim::sleep(2s);
    ASSERT_TRUE(runs_locked());
    server.lets_pass = [](const sim::Host&) {
      sim::sleep(9ms);
      return true;
    };
    rival.lock();
    (void)share_of_waits(1s);
  }
  void open_breaker() const {
    mcl::with_zlock<Conflict>(client, "busy", [] {}, {.max_pending = 4})();
  }

  mcl::Lock rival{mcl::MemcachedClient("locks.test"), "busy"};
};

TEST_F(SlowServer, IsSkippedAtOnceByAnEarlierWaiter) {
  std::jthread waiter(mcl::with_zlock<Conflict>(client, "busy", [] {}));
  sim::sleep(sim::between(2s, 3s));
  EXPECT_LT(sim::time_of([&] { open_breaker(), waiter.join(); }), 45ms);
}

TEST_F(SlowServer, IsNotPolledMoreOftenByAFailClosedLockWithMaxPending) {
  const int before = recorder->round_trips();
  EXPECT_FALSE(mcl::Lock(client, "busy", {.max_pending = 2}).try_lock_for(3s));
  EXPECT_LT(recorder->round_trips() - before, 60);
  EXPECT_TRUE(runs_locked());
}

// The last probe times out just after the breaker has closed by itself.
TEST_F(SlowServer, IsNotSkippedAgainBecauseOfALateProbe) {
  open_breaker();
  sim::sleep(4'975ms);
  server.pause(200ms);
  sim::sleep(190ms);
  EXPECT_TRUE(runs_locked());
}

TEST_F(SlowServer, IsTriedAgainAfterFiveSeconds) {
  open_breaker();
  sim::sleep(4s);
  EXPECT_FALSE(runs_locked());
  sim::sleep(1s);
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, ThatIsSlowIsNotSkippedForLongHolds) {
  delay_reads(20ms);
  const auto write =
      mcl::with_zlock<Conflict>(client, "a", [] { sim::sleep(100ms); }, {.max_pending = 4});
  write();
  delay_reads(20ms);
  {
    const std::jthread first(write);
    const std::jthread second(write);
  }
  EXPECT_EQ(recorder->count(mcl::EventKind::proceeded_unlocked), 0);
}

// While the breaker is open, a background thread completes each release.
TEST_F(SickServer, DoesNotMakeAThreadTheHolderOfAKeyThatItHasReleased) {
  mcl::ZLock<Conflict> lock(client, "mine");
  lock.lock();
  const std::jthread waiter(
      [&] { mcl::with_lock(mcl::MemcachedClient("locks.test"), "mine", [] {})(); });
  sim::sleep(10ms);
  server.pause(200ms);
  ASSERT_FALSE(runs_locked());
  lock.unlock();
  lock.lock();
  lock.unlock();
  EXPECT_TRUE(lines[mcl::WarningKind::self_wait].empty());
}

TEST_F(SickServer, ThatIsReplacedIsAnOutage) {
  const sim::Server next{{.ip = "127.0.0.3", .port = 11211}};
  (void)share_of_waits(2s);
  sim::set_name("locks.test", {next.ip()});
  (void)share_of_waits(3s);
  server.stop();
  (void)share_of_waits(3s);
  EXPECT_FALSE(runs_locked());
  EXPECT_EQ(recorder->count(mcl::EventKind::servers_differ), 0);

  const auto said = message_of<mcl::ServersDiffer>([&] { mcl::with_lock(client, "key", [] {})(); });
  EXPECT_NE(said.find("if the old server has stopped, wait"), std::string::npos) << said;
  (void)share_of_waits(12s);
  EXPECT_TRUE(runs_locked());
}

TEST_F(SickServer, ThatIsReplacedByOneInUseIsAnOutage) {
  const sim::Server next{{.ip = "127.0.0.3", .port = 11211}};
  (void)share_of_waits(2s);
  sim::set_name("locks.test", {next.ip()});
  sim::Process([] {
    mcl::with_zlock<Conflict>(mcl::MemcachedClient("locks.test"), "a", [] {})();
  }).join();
  (void)share_of_waits(5s);
  server.stop();
  (void)share_of_waits(15s);
  EXPECT_TRUE(runs_locked());
}

TEST(DeadHolder, IsNotBlamedForAWaitThatNeverWas) {
  const sim::Server server;
  sim::Process([&] {
    mcl::with_zlock<Conflict>(mcl::MemcachedClient(server.address()), "key",
                              [] { sim::this_process::kill(); })();
  }).join();
  const auto recorder = std::make_shared<Recorder>();
  mcl::Lock lock(mcl::MemcachedClient(server.address(), {.observer = recorder}), "key");
  EXPECT_FALSE(lock.try_lock());
  sim::sleep(6s);
  EXPECT_TRUE(lock.try_lock());
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 0);
}

// About 14 batches of 32 fit into a lease.
TEST(TooManyRenewals, LoseOnlyTheExcess) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address(), {.observer = std::make_shared<Recorder>()});
  std::deque<mcl::Lock> locks;
  const bool has_caller_measured = sim::chance(0.5);
  for (int number = 0; number < 900; ++number) {
    if (number == 899 && has_caller_measured) sim::faults.latency = 16ms;
    locks
        .emplace_back(client, std::to_string(number),
                      mcl::LockOptions{.timeout = 1s, .renew = true})
        .lock();
  }
  sim::faults.latency = 16ms;
  sim::sleep(6s);
  EXPECT_GT(std::ranges::count_if(locks, &mcl::Lock::owns_lock), 250);
}

}  // namespace
}  // namespace sick_server_test
