// A grant counts only for the entry that it was made to.
#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "wire/record.hpp"

namespace grants_test {
namespace {

// Fault: the read behind a waiter's `append` is late. Meanwhile the waiter is granted the lock, and
// is removed after its grace. Promise: when it joins again, it ignores the old notification.
TEST(Grant, ToAnEntryThatNoReadHasShownIsNotBelievedLater) {
  sim::Server server;
  int holders = 0;
  const auto wait_and_hold = [&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address(), {.operation_timeout = 5s}), "key");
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
    return mcl::detail::Record::parse(server.get("memcachedlock:key")).value().entries.back().token;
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

}  // namespace
}  // namespace grants_test
