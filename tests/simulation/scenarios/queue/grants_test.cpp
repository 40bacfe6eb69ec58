// A grant counts only for the entry that it was made to.
#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_types.hpp"
#include "unexposed_lock.hpp"
#include "wire/record.hpp"

namespace grants_test {
namespace {

// Fault: the read behind a waiter's `append` is late. Meanwhile the waiter is granted the lock, and
// is removed after its grace. Promise: when it joins again, it ignores the old notification.
TEST(Grant, ToAnEntryThatNoReadHasShownIsNotBelievedLater) {
  sim::Server server;
  int holders = 0;
  const auto wait_and_hold = [&] {
    UnexposedLock lock(mcl::MemcachedClient(server.address(), {.operation_timeout = 5s}), "key");
    const std::lock_guard held(lock);
    EXPECT_EQ(++holders, 1);
    sim::sleep(4s);
    --holders;
  };
  mcl::Lock first(mcl::MemcachedClient(server.address()), "key");
  first.lock();
  server.delay_after("append", 3s);
  const sim::Process late(wait_and_hold);
  sim::await([&] { return sim::waiters(server) == 1; });
  const sim::Process next(wait_and_hold);
  sim::await([&] { return sim::waiters(server) == 2; });
  EXPECT_EQ(first.release(), mcl::Release::released);
}

// Fault: the same, but the connection breaks in place of the late answer, so the request is sent
// again. Promise: the second entry has an id of its own.
TEST(Grant, CannotMeetASecondEntryOfARequestThatIsSentAgain) {
  sim::Server server;
  FaultProxy proxy(server.port());
  const auto id_of_waiter = [&] {
    sim::await([&] { return sim::waiters(server) == 1; });
    return mcl::detail::Record::parse(server.get("memcachedlock:key"))
        .value()
        .entries.back()
        .acquisition_id;
  };
  mcl::Lock first(mcl::MemcachedClient(server.address()), "key");
  first.lock();
  server.delay_after("append", 4s);
  const sim::Process late([&] {
    mcl::Lock lock(mcl::MemcachedClient(proxy.address(), {.operation_timeout = 5s}), "key");
    const std::lock_guard held(lock);
  });
  const std::string removed = id_of_waiter();
  proxy.arm({.fault = FaultProxy::Fault::cut_reply});
  EXPECT_EQ(first.release(), mcl::Release::released);
  const std::lock_guard held(first);  // after the grace of the waiter
  EXPECT_NE(id_of_waiter(), removed);
  EXPECT_TRUE(proxy.struck());
}

// Fault: the server, or the thread that renews, stalls just after a grant. Promise: a renewed lock
// has its whole lease by then.
TEST(Grant, OfARenewedLockIsConfirmedBeforeLockReturns) {
  sim::Server server;
  mcl::Lock first(mcl::MemcachedClient(server.address()), "key");
  first.lock();
  const sim::Process waiter([&] {
    mcl::ZLock<Conflict> lock(mcl::MemcachedClient(server.address()), "key", {.renew = true});
    lock.lock();
    server.pause(5s);
    sim::sleep(10s);
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  EXPECT_EQ(first.release(), mcl::Release::released);
}

// Fault: a waiter with a long lease has died, and each later process asks only for a moment.
// Promise: one of them gets the lock within seconds.
TEST(Grant, ToADeadWaiterEndsThoughNoProcessWatchesIt) {
  for (const auto limit : {0ms, 1ms, 100ms}) {
    const sim::Server server;
    mcl::Lock first(mcl::MemcachedClient(server.address()), "key");
    first.lock();
    const sim::Process waiter([&] {
      mcl::Lock lock(mcl::MemcachedClient(server.address()), "key", {.timeout = 10min});
      lock.lock();
    });
    sim::await([&] { return sim::waiters(server) == 1; });
    waiter.kill();
    EXPECT_EQ(first.release(), mcl::Release::released);
    const auto try_in_a_new_process = [&] {
      bool is_acquired = false;
      sim::Process([&] {
        is_acquired = mcl::Lock(mcl::MemcachedClient(server.address()), "key").try_lock_for(limit);
      }).join();
      return is_acquired;
    };
    EXPECT_FALSE(try_in_a_new_process());
    sim::sleep(6500ms);
    EXPECT_TRUE(try_in_a_new_process()) << limit.count();
  }
}

// Fault: try_lock() shortens the entry of a waiter that is only slow to notice its grant. Promise:
// the waiter gets its whole lease.
TEST(Grant, ThatWasShortenedIsStillConfirmed) {
  const sim::Server server;
  mcl::Lock first(mcl::MemcachedClient(server.address()), "key");
  first.lock();
  const sim::Process waiter([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key", {.renew = false});
    lock.lock();
    sim::sleep(20s);
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  waiter.pause(500ms);
  EXPECT_EQ(first.release(), mcl::Release::released);
  for (int second = 0; second < 20; ++second) {
    EXPECT_FALSE(first.try_lock());
    sim::sleep(950ms);
  }
}

TEST(InheritedPlace, GivesNoLongerLeaseThanWasAskedFor) {
  const sim::Server server;
  const sim::Process holder([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
    const std::lock_guard held(lock);
    sim::sleep(1s);
  });
  sim::sleep(100ms);
  const mcl::MemcachedClient client(server.address());
  const std::jthread impatient([&] { EXPECT_FALSE(mcl::Lock(client, "key").try_lock_for(500ms)); });
  sim::sleep(100ms);
  mcl::Lock lock(client, "key", {.timeout = 1s});
  lock.lock();
  EXPECT_TRUE(sim::is_within(lock.remaining(), 990ms, 1s));
}

// The holder does not know of the other process until its hand-over is refused.
TEST(HandOver, AfterALongHoldPassesNoWaitingProcess) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address());
  std::string order;
  const auto hold = [&](const mcl::MemcachedClient& by, char name) {
    mcl::Lock lock(by, "key");
    const std::lock_guard held(lock);
    order += name;
  };
  mcl::Lock holder(client, "key");
  holder.lock();
  const sim::Process other([&] { hold(mcl::MemcachedClient(server.address()), 'p'); });
  sim::sleep(1s);
  std::jthread sibling([&] { hold(client, 't'); });
  sim::sleep(1s);
  holder.unlock();
  sibling.join();
  other.join();
  EXPECT_EQ(order, "pt");
}

}  // namespace
}  // namespace grants_test
