// The lease of a soft lock begins short and grows, but no program finds it shorter than it asked.
#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace first_lease_test {
namespace {

using Keys = std::vector<std::string>;

class FirstLease : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address());
  }

  /// Runs `write` in another process, which `work()` ends. Returns for how long a waiter that came
  /// during the work is then kept out.
  sim::Time delay_after_death(const std::function<void(const std::function<void()>& work)>& write,
                              sim::Time worked = 10ms) const {
    bool has_begun = false;
    sim::Time died = sim::never;
    const sim::Process writer([&] {
      write([&] {
        has_begun = true;
        sim::sleep(worked);
        died = sim::now();
        sim::this_process::kill();
      });
    });
    sim::await([&] { return has_begun; });
    sim::sleep(sim::between(1ms, worked / 2));
    lock_once(mcl::Lock(client, "key"));
    return sim::now() - died;
  }
  [[nodiscard]] sim::Time delay_after_death(const mcl::ZLockOptions& options) const {
    return delay_after_death(
        [&](const auto& work) { mcl::with_zlock<Conflict>(new_client(), "key", work, options)(); });
  }

  /// Stands still for a second, and returns whether another process has got the key meanwhile.
  [[nodiscard]] bool is_passed_in_a_stall() const {
    bool is_passed = false;
    const sim::Process other([&] {
      sim::sleep(10ms);
      is_passed = mcl::Lock(new_client(), "key").try_lock_for(900ms);
    });
    sim::this_process::pause(1s);
    return is_passed;
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
};

TEST_F(FirstLease, OfADeadWriterEndsAfterAboutAsLongAsItHadWorked) {
  for (const sim::Time worked : std::initializer_list<sim::Time>{10ms, 200ms, 350ms, 1s, 5s}) {
    const auto write = [&](const auto& work) {
      mcl::with_zlock<Conflict>(new_client(), "key", work)();
    };
    const sim::Time lease = std::max<sim::Time>(400ms, 2 * worked);
    EXPECT_TRUE(
        sim::is_within(delay_after_death(write, worked), lease / 3, lease + lease / 50 + 300ms));
  }
}

TEST_F(FirstLease, OfALivingWriterLastsForItsTimeoutAndNoLonger) {
  const sim::Process writer(
      [&] { mcl::with_zlock<Conflict>(new_client(), "key", [] { sim::sleep(1min); })(); });
  sim::sleep(20ms);
  const sim::Time waited = sim::time_of([&] { lock_once(mcl::Lock(client, "key")); });
  EXPECT_TRUE(sim::is_within(waited, 29'900ms, 34'500ms));
}

TEST_F(FirstLease, CostsAShortCallNoRequestAndALongOneFew) {
  const auto write = mcl::with_zlock<Conflict>(client, "key", sim::sleep);
  write(1ms);
  sim::sleep(1s);
  const auto writes_of = [&](sim::Time work) {
    const long before = server.counted({"cmd_set"});
    write(work);
    sim::sleep(1s);
    return server.counted({"cmd_set"}) - before;
  };
  const long usual = writes_of(1ms);
  EXPECT_EQ(writes_of(90ms), usual);
  EXPECT_LE(writes_of(20s), usual + 12);
  EXPECT_EQ(recorder->count(mcl::EventKind::extended), 0);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

TEST_F(FirstLease, BeginsAnewWithEachAttempt) {
  int attempts = 0;
  const auto conflict_twice = [&] {
    sim::sleep(20s);
    EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
    if (++attempts < 3) throw Conflict();
  };
  mcl::with_zlock<Conflict>(client, "key", conflict_twice)();
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

TEST_F(FirstLease, IsWholeIfTheProgramMayRelyOnIt) {
  const auto keep = [](const mcl::DeferredRelease&) {};
  for (const mcl::ZLockOptions& options : std::vector<mcl::ZLockOptions>{
           {.renew = true},
           {.on_unavailable = mcl::OnUnavailable::fail},
           {.restart_guard = mcl::RestartGuard::known},
           {.transaction = mcl::Transaction::outside, .until_transaction_ends = keep},
           {.first_lease = 30s},
           {.first_lease = 1h}}) {
    EXPECT_TRUE(sim::is_within(delay_after_death(options), 29s, 31s));
  }
  const auto remaining = [](const mcl::Lease& lease) { return lease.remaining(); };
  EXPECT_GT(mcl::with_zlock<Conflict>(client, "key", remaining)(), 29s);
  EXPECT_GT(mcl::ZLock<Conflict>(client, "key").run(remaining), 29s);
}

TEST_F(FirstLease, CanBeChosenForAnyZLock) {
  const mcl::ZLockOptions options{
      .renew = sim::chance(0.5), .on_unavailable = mcl::OnUnavailable::fail, .first_lease = 200ms};
  const auto of_set = [&](const auto& work) {
    mcl::with_zlock<Conflict>(
        new_client(), Keys{"a", "key"}, [&](const mcl::Lease&) { work(); }, options)();
  };
  const auto on_loop = [&](const auto& work) {
    mcl::ZLock<Conflict> lock(new_client(), "key", options);
    ASSERT_TRUE(event_loop::acquire(lock).get());
    work();
  };
  EXPECT_TRUE(sim::is_within(delay_after_death(of_set), 180ms, 300ms));
  EXPECT_TRUE(sim::is_within(delay_after_death(on_loop), 180ms, 300ms));
  EXPECT_THROW((void)mcl::ZLock<Conflict>(client, "key", {.first_lease = -1ms}),
               mcl::InvalidOption);
}

TEST_F(FirstLease, WithRenewalOutlastsTheTimeout) {
  mcl::ZLock<Conflict> lock(client, "key", {.timeout = 2s, .renew = true, .first_lease = 100ms});
  lock.lock();
  EXPECT_LE(lock.remaining(), 100ms);
  sim::sleep(1min);
  EXPECT_TRUE(sim::is_within(lock.remaining(), 1s, 2s));
}

TEST_F(FirstLease, IsTheDefaultOfASetToo) {
  const auto write = [&](const auto& work) {
    mcl::with_zlock<Conflict>(new_client(), Keys{"a", "key"}, work)();
  };
  EXPECT_TRUE(sim::is_within(delay_after_death(write), 380ms, 500ms));
}

TEST_F(FirstLease, IsWholeForAnInnerLevelThatCanSeeIt) {
  const auto stall = [&](const mcl::Lease& lease) {
    EXPECT_GT(lease.remaining(), 29s);
    EXPECT_FALSE(is_passed_in_a_stall());
    EXPECT_TRUE(lease.owns_lock());
  };
  const sim::Process writer([&] {
    const auto own = new_client();
    mcl::with_zlock<Conflict>(own, "key", mcl::with_zlock<Conflict>(own, "key", stall))();
    mcl::with_zlock<Conflict>(own, "key", mcl::with_rlock(own, "key", stall))();
    mcl::with_zlock<Conflict>(own, Keys{"a", "key"}, mcl::with_rlock(own, Keys{"key"}, stall))();
  });
}

TEST_F(FirstLease, IsNotShownToAnInnerLevelInAnOutage) {
  const auto owns_lock = [](const mcl::Lease& lease) { return lease.owns_lock(); };
  mcl::with_zlock<Conflict>(client, "key", [&] {
    server.stop();
    EXPECT_FALSE(mcl::with_zlock<Conflict>(client, "key", owns_lock)());
  })();
}

TEST_F(FirstLease, IsWholeWhenSuchALevelResumesAReservation) {
  const mcl::ZLockOptions options{.transaction = mcl::Transaction::outside};
  EXPECT_THROW(mcl::with_zlock<Conflict>(
                   client, "key", [] { throw Conflict(); }, options)(),
               Conflict);
  const auto remaining = [](const mcl::Lease& lease) { return lease.remaining(); };
  EXPECT_GT(mcl::with_zlock<Conflict>(client, "key", remaining, options)(), 29s);
}

TEST_F(FirstLease, IsWholeForAThreadThatTakesOverItsPlaceInTheQueue) {
  const sim::Process holder(
      [&] { mcl::with_lock(new_client(), "key", [] { sim::sleep(300ms); })(); });
  sim::sleep(20ms);
  const std::jthread gives_up([&] {
    EXPECT_THROW(mcl::with_zlock<Conflict>(client, "key", [] {}, {.max_wait = 200ms})(),
                 mcl::TimedOut);
  });
  sim::sleep(20ms);
  mcl::Lock lock(client, "key");
  lock.lock();
  EXPECT_GT(lock.remaining(), 29s);
}

TEST_F(FirstLease, ThatWasLostUnseenIsAcquiredAnewByAnInnerLevel) {
  const sim::Process writer([&] {
    const auto own = new_client();
    const auto remaining = [](const mcl::Lease& lease) { return lease.remaining(); };
    for (const bool has_rival : {false, true}) {
      mcl::with_zlock<Conflict>(own, "key", [&] {
        has_rival ? (void)is_passed_in_a_stall() : sim::this_process::pause(1s);
        EXPECT_GT(mcl::with_rlock(own, "key", remaining).try_call().value(), 29s);
      })();
      EXPECT_EQ(bool(contains(std::exchange(sim::standard_error(), {}), "first_lease")), has_rival);
    }
  });
}

TEST_F(FirstLease, ThatWasGivenUpForAnInnerLevelLetsThatWaitBeyondItsTimeout) {
  const sim::Process rival([&] {
    sim::sleep(2s);
    mcl::with_lock(new_client(), "key", [] { sim::sleep(10s); })();
  });
  const sim::Process writer([&] {
    const auto own = new_client();
    const auto is_held = [](const mcl::Lease& lease) { return lease.owns_lock(); };
    const auto stall_and_enter = [&] {
      sim::this_process::pause(4s);
      EXPECT_TRUE(mcl::with_zlock<Conflict>(own, "key", is_held)());
    };
    mcl::with_zlock<Conflict>(own, "key", stall_and_enter, 6s)();
    EXPECT_LT(server.counted({"cmd_get"}), 500) << "the wait must pause between its polls";
    sim::standard_error().clear();
  });
}

// Fault: a stall gives the key to a rival, which then waits for the stalled writer's next lock.
TEST_F(FirstLease, ThatWasLostUnseenIsNotAwaitedByAPlainInnerCall) {
  bool is_row_locked = false;  // in the store
  const auto write = [&](sim::Time stall) {
    const auto own = new_client();
    mcl::with_zlock<Conflict>(own, "key", [&] {
      sim::await([&] { return !std::exchange(is_row_locked, true); });
      sim::this_process::pause(stall);
      sim::sleep(10ms);  // until the renewal has found the loss
      mcl::with_zlock<Conflict>(own, "key", [] {})();
      mcl::with_zlock<Conflict>(
          own, "key", [] {}, 500ms)();
      is_row_locked = false;
    })();
    sim::standard_error().clear();
  };
  const sim::Process writer([&] { EXPECT_LT(sim::time_of([&] { write(600ms); }), 700ms); });
  sim::sleep(50ms);
  const sim::Process rival([&] { write(1ms); });
}

TEST_F(FirstLease, ThatWasGivenUpIsReportedAsLostBeforeAConflict) {
  const sim::Process writer([&] {
    const mcl::MemcachedClient own(server.address(), {.observer = recorder});
    const auto stall_and_enter = [&] {
      EXPECT_TRUE(is_passed_in_a_stall());
      mcl::with_rlock(own, "key", [] {})();
      throw Conflict();
    };
    const mcl::ZLockOptions options{.transaction = mcl::Transaction::outside};
    EXPECT_THROW(mcl::with_zlock<Conflict>(own, "key", stall_and_enter, options)(), Conflict);
    EXPECT_EQ(recorder->count(mcl::EventKind::lost), 1);
  });
}

// Fault: two threads of one owner acquire at once, and the server fails as the slower one ends.
TEST_F(FirstLease, IsNotShownToAThreadThatItHasOvertaken) {
  const mcl::ZLockOptions options{.owner = mcl::OwnerId::named("job")};
  lock_once(mcl::Lock(client, "key"));
  sim::sleep(1s);
  server.delay_after("add", 50ms);
  const std::jthread faster([&] {
    sim::sleep(20ms);
    const auto fail_next_write = [&] {
      server.after_command = [&](std::string_view command, std::string_view /*key*/) {
        if (command == "cas" || command == "append") sim::sleep(2s);
      };
      sim::sleep(3s);
    };
    mcl::with_zlock<Conflict>(client, "key", fail_next_write, options)();
  });
  const auto remaining = [](const mcl::Lease& lease) { return lease.remaining(); };
  EXPECT_GT(mcl::with_zlock<Conflict>(client, "key", remaining, options)(), 28s);
}

TEST_F(FirstLease, ThatHasOverrunItsTimeoutStaysLostForAnInnerLevel) {
  mcl::with_zlock<Conflict>(client, "key", [&] {
    sim::sleep(31s);
    EXPECT_THROW(mcl::with_rlock(client, "key", [] {})(), mcl::LeaseLost);
  })();
}

TEST_F(FirstLease, OutlastsTheRoundTripsToADistantServer) {
  sim::faults.latency = sim::between(20ms, 240ms);
  const mcl::MemcachedClient patient(
      server.address(), {.connect_timeout = 5s, .operation_timeout = 5s, .observer = recorder});
  const auto write = mcl::with_zlock<Conflict>(patient, "key", [] { sim::sleep(10s); });
  EXPECT_TRUE(sim::is_within(sim::time_of(write), 10s, 40s));
  write();
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired), 2);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

// A round trip takes about 80 ms, so some of these leases are first renewed during the first probe
// of the restart watch, and would expire if the renewal had to open a connection.
TEST_F(FirstLease, IsRenewedWhileTheRestartWatchProbesADistantServer) {
  lock_once(mcl::Lock(client, "key"));
  for (auto timeout = 540ms; timeout <= 640ms; timeout += 10ms) {
    // Connect quickly, so that the renewal is not also due to read the server's clock.
    sim::faults.latency = 100us;
    const mcl::MemcachedClient distant(server.address(), {.restart_window = 0ms});
    lock_once(
        mcl::Lock(distant, "other", {.renew = true, .restart_guard = mcl::RestartGuard::off}));
    sim::faults.latency = 27ms;
    mcl::Lock lock(distant, "key", {.timeout = timeout, .renew = true});
    lock.lock();
    sim::sleep(lock.remaining());
    EXPECT_TRUE(lock.owns_lock()) << timeout.count();
    (void)lock.release();
  }
}

TEST_F(FirstLease, OutlastsTheAcquireOfALargeSet) {
  sim::faults.latency = 5ms;
  Keys keys;
  for (int number = 0; number < 1'000; ++number) keys.push_back(std::to_string(number));
  mcl::with_zlock<Conflict>(client, keys, [] { sim::sleep(1s); })();
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired), 1'000);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

}  // namespace
}  // namespace first_lease_test
