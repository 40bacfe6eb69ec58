// Decorators whose waits and leases end.
#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace with_lock_test {
namespace {

class Decorators : public testing::Test {
 protected:
  static std::string key() { return "key"; }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
};

/// Returns the key of the TimedOut that a call throws, which must come after 5 s.
std::string key_of_timeout(const std::function<void()>& call) {
  const sim::Time began = sim::now();
  try {
    call();
  } catch (const mcl::TimedOut& error) {
    EXPECT_TRUE(sim::is_within(sim::now() - began, 5s, 5s + 10ms));
    return std::string(error.key());
  }
  return "nothing was thrown";
}

TEST_F(Decorators, WaitNoLongerThanMaxWait) {
  mcl::Lock holder(client, "key");
  holder.lock();
  const auto work = [] { return 1; };
  EXPECT_EQ(key_of_timeout(mcl::with_lock(client, key, work, {.max_wait = 5s})), "key");
  EXPECT_EQ(key_of_timeout(mcl::with_zlock<Conflict>(client, key, work, {.max_wait = 5s})), "key");
  const auto keys = [] { return std::vector<std::string>{"key", "other"}; };
  EXPECT_EQ(key_of_timeout(mcl::with_rlock(client, keys, work, {.max_wait = 5s})), "key");
  EXPECT_TRUE(mcl::Lock(client, "other").try_lock());
  holder.unlock();
  EXPECT_EQ(mcl::with_lock(client, key, work, {.max_wait = 5s})(), 1);
}

// Fault: nobody holds the lock, but the restart guard holds the acquire back. Promise: the error
// names that as the cause, and no holder.
TEST_F(Decorators, MaxWaitEndsBeforeTheLeasesFromBeforeARestart) {
  const auto write = mcl::with_lock(client, key, [] { return 1; }, {.max_wait = 29s});
  EXPECT_EQ(write(), 1);
  (void)server.ask("flush_all");
  const std::string said = message_of<mcl::TimedOut>(write);
  EXPECT_NE(said.find("until earlier leases"), std::string::npos) << said;
}

TEST_F(Decorators, LockableWaitsNoLongerThanItsLimit) {
  mcl::Lock holder(client, "key");
  holder.lock();
  int runs = 0;
  const auto write = mcl::with_lockable(
      [&](const std::string& name) { return mcl::Lock(client, name); }, key, [&] { ++runs; }, 5s);
  EXPECT_EQ(key_of_timeout(write), "key");
  holder.unlock();
  write();
  EXPECT_EQ(runs, 1);
}

TEST_F(Decorators, LockableReportsALostLease) {
  const auto write = mcl::with_lockable(
      [&](const std::string& name) { return mcl::Lock(client, name, {.renew = false}); }, key,
      [](const mcl::Lease& lease) {
        sim::sleep(29s);
        EXPECT_TRUE(lease.owns_lock());
        sim::sleep(1s);
        EXPECT_FALSE(lease.owns_lock());
      });
  EXPECT_THROW(write(), mcl::LeaseLost);
}

TEST_F(Decorators, RenewWhileTheCallableRuns) {
  const auto work = [&](const mcl::Lease& lease) {
    const int before = recorder->count(mcl::EventKind::extended);
    sim::sleep(65s);
    EXPECT_EQ(recorder->count(mcl::EventKind::extended) - before, 6) << "every 10 s";
    return lease.owns_lock();
  };
  EXPECT_TRUE(mcl::with_lock(client, key, work, {.renew = true})());
  EXPECT_TRUE(mcl::with_rlock(client, key, work, {.renew = true})());
  EXPECT_TRUE(mcl::with_zlock<Conflict>(client, key, work, {.renew = true})());
}

TEST(WithLock, PollsAtItsInterval) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address(), {.notify = false});
  const sim::Process holder([&] {
    mcl::with_lock(mcl::MemcachedClient(server.address()), "key", [] { sim::sleep(10s); })();
  });
  sim::sleep(1s);
  mcl::with_lock(
      client, "key", [] {}, 30s, 5ms)();
  EXPECT_GT(server.counted({"cmd_get"}), 1'000) << "9 s of polls, every 5 ms";
}

// The work was done within the lease, so its caller gets the result.
TEST(WithLock, ReturnsTheResultIfOnlyTheReleaseIsUnanswered) {
  sim::Server server;
  const auto work = [&] { return server.pause(5s), 7; };
  EXPECT_EQ(mcl::with_lock(mcl::MemcachedClient(server.address()), "key", work)(), 7);
}

}  // namespace
}  // namespace with_lock_test
