// Threads and servers that stand still at an awkward moment.
#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace stalls_test {
namespace {

// Fault: a thread stalls inside owns_lock() or remaining(), for longer than a lease. Promise: the
// lock, which another thread renews meanwhile, is still held.
TEST(Stall, OfAQueryLosesNoRenewedLock) {
  const sim::Server server;
  const sim::Process holder([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key", {.renew = true});
    const std::lock_guard held(lock);
    const mcl::Lease lease = lock.lease();
    for (int step = 1; step <= 4; ++step) {
      sim::stall_at_step(step, 40s);
      EXPECT_TRUE(lease.remaining() > 0s && lease.owns_lock()) << step;
    }
  });
}

// Fault: a process is paused past its lease while a renewal is under way, and nothing watches the
// lease. Promise: once the lock was seen to be lost, the late answer does not bring it back.
TEST(Stall, PastTheLeaseIsFinalOnceItIsSeen) {
  sim::Server server;
  const sim::Process first([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
    const std::lock_guard held(lock);
    sim::sleep(1s);
  });
  sim::sleep(100ms);
  mcl::Lock lock(mcl::MemcachedClient(server.address(), {.operation_timeout = 1min}), "key",
                 {.renew = false});
  lock.lock();  // with the short lease of a waiter
  const sim::Time end = sim::now() + lock.remaining();
  sim::sleep(10ms);
  server.await_request(1s);  // the confirmation
  sim::this_process::pause(end + 10ms - sim::now());
  const bool was_held = lock.owns_lock();
  sim::sleep(100ms);
  EXPECT_TRUE(was_held || !lock.owns_lock());
}

// Fault: the process is paused past the network timeout while the response arrives. The first
// request of a connection is `stats`.
TEST(Stall, OfTheProcessDoesNotTimeOutAResponseThatHasArrived) {
  sim::Server server;
  lock_once(mcl::Lock(mcl::MemcachedClient(server.address()), "key"));
  for (const auto* const command : {"stats", "gets"}) {
    const mcl::MemcachedClient client(server.address(),
                                      {.connect_timeout = 50ms, .operation_timeout = 50ms});
    for (int round = 0; round < 5; ++round) {
      server.delay_after(command, 40ms);
      const std::jthread throttle([] {
        sim::sleep(35ms);
        sim::this_process::pause(200ms);
      });
      EXPECT_NO_THROW(lock_once(mcl::Lock(client, "key"))) << command;
    }
  }
}

// Fault: a request first reads the server's clock, and the second of those two round trips ends
// after the network timeout.
TEST(Stall, OfTheServerPastTheTimeoutStartsNoFurtherRoundTrip) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address(), {.operation_timeout = 50ms});
  lock_once(mcl::Lock(client, "other"));
  sim::sleep(1'100ms);  // the second clock reading is due
  int writes = 0;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "add" && key.ends_with(":key")) ++writes;
    if (command == "stats" || key.ends_with("^granted")) sim::sleep(30ms);
  };
  EXPECT_THROW(lock_once(mcl::Lock(client, "key")), mcl::Unavailable);
  sim::sleep(100ms);
  EXPECT_EQ(writes, 0);
  server.after_command = nullptr;
}

// Fault: the process runs for only 25 ms in every 200 ms, as under a CPU quota, so pauses also
// begin before a request is sent and between the round trips of a new connection.
TEST(Stall, OfAThrottledProcessTimesOutNoRequest) {
  const sim::Server server;
  lock_once(mcl::Lock(mcl::MemcachedClient(server.address()), "key"));
  const std::jthread throttle([](const std::stop_token& stop) {
    for (; !stop.stop_requested(); sim::sleep(25ms)) sim::this_process::pause(175ms);
  });
  for (int round = 0; round < 200; ++round) {
    const mcl::MemcachedClient client(server.address(),
                                      {.connect_timeout = 50ms, .operation_timeout = 50ms});
    ASSERT_NO_THROW(lock_once(mcl::Lock(client, "key")));
  }
}

// Fault: the server answers the reservation of `at_least` only after its end. Promise: the release
// reports no loss, because the lease ran.
TEST(Stall, OfTheServerAtAReleaseWithAtLeastIsNoLoss) {
  sim::Server server;
  mcl::Lock lock(mcl::MemcachedClient(server.address(), {.operation_timeout = 10s}), "key",
                 {.at_least = 500ms});
  lock.lock();
  server.pause(1'600ms);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 0s, 100ms));
}

// Fault: the leases of a set end, and their renewal is due, while its release waits for an answer.
// Promise: the keys stay locked for `at_least`.
TEST(Stall, OfTheReleaseOfASetKeepsItsKeysForAtLeast) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address(), {.operation_timeout = 1min});
  mcl::LockSet set(client, {"a", "b", "c"}, {.renew = true, .at_least = 30s});
  warm_up(client);
  server.delay_after("add", 10s);  // so the leases end 10 s before `at_least`
  set.lock();
  server.delay_after("cas", 22s);
  EXPECT_EQ(set.release(), mcl::Release::released);
  sim::sleep(5s);
  for (const char* const key : {"a", "b", "c"}) EXPECT_FALSE(mcl::Lock(client, key).try_lock());
}

// Fault: a thread stalls in release(), and the last other thread of its owner releases meanwhile.
TEST(Stall, OfAnInnerReleaseReportsNoLoss) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address());
  const mcl::LockOptions options{.owner = mcl::OwnerId::named("team")};
  for (int step = 1; step < 12; ++step) {
    mcl::RLock lock(client, "key", options);
    lock.lock();
    const std::jthread member([&] {
      mcl::RLock same(client, "key", options);
      const std::lock_guard held(same);
      sim::sleep(50ms);
    });
    sim::sleep(20ms);
    sim::stall_at_step(step, 100ms);
    EXPECT_EQ(lock.release(), mcl::Release::released) << step;
  }
}

// Fault: a thread stalls in reserve(), and another thread of its owner acquires the lock anew.
TEST(Stall, OfAReservationReportsNoLoss) {
  const sim::Server server;
  const auto recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client(server.address(), {.observer = recorder});
  const mcl::ZLockOptions options{.owner = mcl::OwnerId::named("team")};
  for (int step = 1; step < 12; ++step) {
    const std::string key = "key" + std::to_string(step);
    mcl::ZLock<Conflict> lock(client, key, options);
    lock.lock();
    const std::jthread member([&] {
      sim::sleep(20ms);
      mcl::ZLock<Conflict> same(client, key, options);
      const std::lock_guard held(same);
      sim::sleep(200ms);
    });
    sim::stall_at_step(step, 100ms);
    lock.reserve();
  }
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

TEST(Stall, OfTheServerIsNotReportedAsContention) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address());
  mcl::Lock lock(client, "key", {.max_wait = 200ms});
  warm_up(client);
  server.pause();
  const auto fail_after = [&](sim::Time delay, const char* key) {
    sim::sleep(delay);
    EXPECT_THROW(lock_once(mcl::Lock(client, key)), mcl::Unavailable);
  };
  const std::jthread first(fail_after, 0ms, "key");
  const std::jthread second(fail_after, 50ms, "key");
  const std::jthread unrelated(fail_after, 290ms, "other");
  sim::sleep(100ms);
  const std::string message = message_of<mcl::TimedOut>([&] { lock.lock(); });
  EXPECT_TRUE(contains(message, server.address() + " after 200 ms: the server has not responded"))
      << message;
}

// Two threads of an owner are granted the key together. The second one shares the lease of the
// first, which expires while the second waits for the removal of its own entry.
TEST(Stall, OfTheRemovalOfARedundantEntryReturnsNoExpiredLease) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address(), {.operation_timeout = 10s});
  warm_up(client);
  const mcl::LockOptions options{
      .timeout = 2s, .renew = false, .owner = mcl::OwnerId::named("team")};
  server.delay_after("add", 100ms);
  const std::jthread member([&] {
    sim::sleep(20ms);
    mcl::RLock same(client, "key", options);
    const std::lock_guard held(same);
    server.delay_after("append", 3s);
    sim::sleep(500ms);
  });
  mcl::RLock lock(client, "key", options);
  EXPECT_GT(sim::time_of([&] { lock.lock(); }), 3s);
  EXPECT_TRUE(lock.owns_lock());
}

// A thread stalls while it delivers a grant within its process. Meanwhile, the waiter finds the
// grant by polling, and must not be destroyed until the delivery is complete.
TEST(Stall, OfAGrantDeliveryKeepsTheWaiterAlive) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address());
  for (int step = 1; step < 100; ++step) {
    mcl::Lock holder(client, "key");
    holder.lock();
    const std::jthread waiter([&] {
      // A named owner bypasses the local queue. An asynchronous acquire lives on the heap, where
      // the simulator detects a use after free.
      mcl::RLock lock(client, "key", {.owner = mcl::OwnerId::named("team")});
      EXPECT_TRUE(event_loop::acquire(lock).get());
    });
    sim::sleep(20ms);
    sim::stall_at_step(step, 1s);
    EXPECT_EQ(holder.release(), mcl::Release::released) << step;
  }
}

}  // namespace
}  // namespace stalls_test
