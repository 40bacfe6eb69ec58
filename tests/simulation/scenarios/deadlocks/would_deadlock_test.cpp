// A deadlock of fail-closed locks ends with WouldDeadlock. Waits that the library cannot judge
// continue, and log a warning.
#include <array>
#include <functional>
#include <mutex>
#include <shared_mutex>
#include <utility>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "three_servers.hpp"

namespace would_deadlock_test {
namespace {

void do_nothing() {}

class WaitCycle : public ThreeServers {
 protected:
  /// Runs `wait`, which blocks until its token is stopped, and returns what it has logged.
  static std::string log_of_endless_wait(const std::function<void(const std::stop_token&)>& wait) {
    sim::standard_error().clear();
    const std::jthread waiter(
        [&](const std::stop_token& stop) { EXPECT_THROW(wait(stop), mcl::Cancelled); });
    sim::sleep(2min);
    return sim::standard_error();
  }

  const mcl::MemcachedClient plain = new_client();
};

TEST_F(WaitCycle, OfTwoProcessesEndsWithAnErrorAfterALease) {
  std::string errors;
  const auto lock_both = [&](const char* first, const char* second) {
    const auto own = new_client();
    mcl::Lock outer(own, first);
    outer.lock();
    sim::sleep(1s);
    errors += message_of<mcl::WouldDeadlock>(mcl::with_rlock(own, second, do_nothing));
    EXPECT_EQ(outer.release(), mcl::Release::released);
  };
  const sim::Time time = sim::time_of([&] {
    const sim::Process one([&] { lock_both("a", "b"); });
    const sim::Process other([&] { lock_both("b", "a"); });
  });
  EXPECT_TRUE(sim::is_within(time, 31s, 31'200ms));
  for (const char* const part : {"\"a\"", "\"b\"", "in the same order", "move the lock object"})
    EXPECT_TRUE(contains(errors, part));
}

TEST_F(WaitCycle, OfOneThreadIsReportedAsRefused) {
  mcl::Lock outer(client, "key");
  const std::lock_guard held(outer);
  mcl::LockSet inner(client, {"a", "key"});
  const sim::Time time = sim::time_of([&] {
    EXPECT_TRUE(contains(message_of<mcl::WouldDeadlock>([&] { inner.lock(); }), "with_rlock"));
  });
  EXPECT_TRUE(sim::is_within(time, 30s, 30'100ms));
  EXPECT_EQ(recorder->count(mcl::GiveUp::refused), 1);
  EXPECT_EQ(recorder->count(mcl::GiveUp::cancelled), 0);
  EXPECT_TRUE(outer.owns_lock());
  EXPECT_TRUE(mcl::Lock(new_client(), "a").try_lock());
}

TEST_F(WaitCycle, OfOneThreadLetsAFailOpenZLockRunUnlocked) {
  const auto inner = mcl::with_zlock<Conflict>(
      plain, "key", [](const mcl::Lease& lease) { EXPECT_FALSE(lease.owns_lock()); });
  EXPECT_TRUE(sim::is_within(sim::time_of(mcl::with_lock(plain, "key", inner)), 30s, 31s));
}

TEST_F(WaitCycle, IsFoundThroughALockObjectThatThreadsShare) {
  mcl::Lock shared_object(plain, "key");
  {
    const auto use = [&] {
      const std::lock_guard held(shared_object);
      sim::sleep(1s);
    };
    const std::array users{std::jthread(use), std::jthread(use)};
  }
  EXPECT_THROW(mcl::with_lock(plain, "key", [&] { shared_object.lock(); })(), mcl::WouldDeadlock);
}

TEST_F(WaitCycle, IsFoundForAReaderBehindAWriter) {
  mcl::Lock outer(plain, "key");
  std::shared_lock held(outer);
  const sim::Process writer([&] { mcl::with_lock(new_client(), "key", do_nothing)(); });
  sim::sleep(1s);
  mcl::Lock inner(plain, "key");
  EXPECT_THROW(inner.lock_shared(), mcl::WouldDeadlock);
  held.unlock();
}

TEST_F(WaitCycle, IsFoundThroughASemaphoreOnlyForAWaiterThatNeedsAllSlots) {
  const mcl::LockOptions two_slots{.slots = 2};
  const std::jthread other(mcl::with_lock(
      plain, "key", [] { sim::sleep(2min); }, two_slots));
  sim::sleep(1s);
  mcl::Lock own_slot(plain, "key", two_slots);
  const std::lock_guard held(own_slot);
  EXPECT_NO_THROW(mcl::with_lock(plain, "key", do_nothing, two_slots)());
  EXPECT_THROW(mcl::with_lock(plain, "key", do_nothing)(), mcl::WouldDeadlock);
}

TEST_F(WaitCycle, IsNotAssumedIfTheHolderWaitsForASlotThatWillBeFreed) {
  const mcl::LockOptions two_slots{.slots = 2};
  const std::jthread other(mcl::with_lock(
      plain, "pool", [] { sim::sleep(2min); }, two_slots));
  mcl::Lock own_slot(plain, "pool", two_slots);
  const std::lock_guard held(own_slot);
  sim::sleep(1s);
  const std::jthread holder(
      mcl::with_lock(plain, "key", mcl::with_lock(plain, "pool", do_nothing, two_slots)));
  sim::sleep(1s);
  EXPECT_NO_THROW(mcl::with_lock(plain, "key", do_nothing)());
}

TEST_F(WaitCycle, IsNotAssumedForALockThatItsThreadHeldAtExit) {
  bool has_handler_locked = false;
  sim::Process([&] {
    const auto own = new_client();
    sim::this_process::at_exit([&] {
      EXPECT_NO_THROW(
          mcl::with_lock(own, "key", [&] { has_handler_locked = true; }, {.timeout = 5s})());
    });
    mcl::with_lock(own, "key", [] { sim::this_process::exit(); })();
  }).join();
  EXPECT_TRUE(has_handler_locked);
}

TEST_F(WaitCycle, IsNotAssumedForALockThatWasMovedToItsReleasingThread) {
  mcl::Lock first(plain, "key");
  first.lock();
  const std::jthread releaser([lock = std::move(first)]() mutable {
    sim::sleep(2min);
    lock.unlock();
  });
  EXPECT_NO_THROW(mcl::with_lock(plain, "key", do_nothing)());
}

TEST_F(WaitCycle, IsNotAssumedForALockThatIsMovedDuringTheWait) {
  mcl::Lock first(plain, "key");
  first.lock();
  const std::jthread releaser([&] {
    sim::sleep(1s);
    mcl::Lock moved = std::move(first);
    sim::sleep(2min);
    moved.unlock();
  });
  EXPECT_NO_THROW(mcl::with_lock(plain, "key", do_nothing)());
}

TEST_F(WaitCycle, IsNotSeenByOthersInALockThatIsMovedAfterItsEdgeWasWritten) {
  mcl::Lock first(plain, "a");
  first.lock();
  const sim::Process other([&] {
    const auto own = new_client();
    mcl::with_lock(own, "b", [&] {
      sim::sleep(40s);
      EXPECT_NO_THROW(mcl::with_lock(own, "a", do_nothing, {.timeout = 2s})());
    })();
  });
  const std::jthread releaser([&] {
    sim::sleep(40s);
    mcl::Lock moved = std::move(first);
    sim::sleep(1min);
    moved.unlock();
  });
  sim::sleep(1s);
  EXPECT_NO_THROW(mcl::with_lock(plain, "b", do_nothing)());
}

TEST_F(WaitCycle, IsFoundThroughAnyReaderOfAKey) {
  const auto slow_holder = hold_elsewhere("slow", 2min);
  const auto read_and_wait_for = [&](const char* key) {
    const auto own = new_client();
    mcl::with_lock(own, "read", mcl::with_lock(own, key, do_nothing, {.timeout = 1s}),
                   {.mode = mcl::Mode::shared})();
  };
  mcl::Lock outer(plain, "outer");
  outer.lock();
  const sim::Process first_reader([&] { read_and_wait_for("slow"); });
  sim::sleep(1s);
  const sim::Process second_reader([&] { read_and_wait_for("outer"); });
  sim::sleep(5s);
  const auto write = mcl::with_lock(plain, "read", do_nothing, {.timeout = 1s});
  EXPECT_LT(sim::time_of([&] { EXPECT_THROW(write(), mcl::WouldDeadlock); }), 1'100ms);
  outer.unlock();
}

TEST_F(WaitCycle, WithAWaitTimeoutEndsByThatTimeout) {
  const auto inner = mcl::with_lock(plain, "key", do_nothing, {.max_wait = 2min});
  EXPECT_THROW(mcl::with_lock(plain, "key", inner)(), mcl::TimedOut);
}

TEST_F(WaitCycle, OfMajorityLocksLogsAWarningAndPublishesNoWaitEdge) {
  int wait_edge_commands = 0;
  for (sim::Server& server : servers) {
    server.after_command = [&](std::string_view /*command*/, std::string_view key) {
      if (key.find("^waits^") != std::string_view::npos) ++wait_edge_commands;
    };
  }
  const std::string log = log_of_endless_wait([&](const std::stop_token& stop) {
    mcl::Lock other(plain, "other");
    mcl::MajorityLock outer(plain, "key");
    mcl::MajorityLock inner(plain, "key");
    const std::scoped_lock held(other, outer);
    inner.lock(stop);
  });
  EXPECT_TRUE(contains(log, "already holds \"key\""));
  EXPECT_FALSE(contains(log, "a call has waited")) << "one warning explains the wait";
  EXPECT_EQ(wait_edge_commands, 0);
  for (sim::Server& server : servers) server.after_command = nullptr;
}

TEST_F(WaitCycle, ThroughAMutexLogsAWarning) {
  std::mutex mutex;
  std::jthread holder;
  const std::string log = log_of_endless_wait([&](const std::stop_token& stop) {
    const std::lock_guard mutex_held(mutex);
    holder = std::jthread(mcl::with_lock(plain, "key", [&] { const std::lock_guard held(mutex); }));
    sim::sleep(1s);
    mcl::Lock lock(plain, "key");
    lock.lock(stop);
  });
  EXPECT_TRUE(contains(log, "in this process; if that holder is waiting for this call"));
}

TEST_F(WaitCycle, ThroughAnAsynchronousCallLogsAWarning) {
  mcl::Lock outer(plain, "key");
  mcl::Lock inner(plain, "key");
  ASSERT_TRUE(event_loop::acquire(outer).get());
  auto wait = event_loop::acquire(inner);
  sim::sleep(2min);
  EXPECT_TRUE(contains(sim::standard_error(), "in this process"));
  outer.unlock();
  EXPECT_TRUE(wait.get());
}

TEST_F(WaitCycle, ThroughAnotherProcessNamesTheHolderOnceAfterItsLease) {
  for (const bool majority : {false, true}) {
    const std::string key = majority ? "replicated" : "plain";
    const auto holder = hold_elsewhere(key, 2min, majority);
    sim::standard_error().clear();
    const std::jthread waiter(
        mcl::with_lock(plain, key, do_nothing, {.timeout = 5s, .majority = majority}));
    sim::sleep(29s);
    EXPECT_EQ(sim::standard_error(), "");
    sim::sleep(2s);
    EXPECT_TRUE(contains(std::exchange(sim::standard_error(), {}),
                         "\"" + key + "\", which is held by " + holder.host().name));
    holder.join();
    EXPECT_EQ(sim::standard_error(), "");
  }
}

}  // namespace
}  // namespace would_deadlock_test
