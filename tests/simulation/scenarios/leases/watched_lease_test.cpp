// A waiter times a holder's lease by its own clock, but only if the record proves the length.
#include <deque>

#include "scenario.hpp"
#include "support/hand_written.hpp"
#include "support/lock_once.hpp"
#include "three_servers.hpp"

namespace watched_lease_test {
namespace {

using std::chrono::milliseconds;

constexpr sim::Time bound_of(milliseconds lease) { return lease + lease / 50 + 300ms; }

class WatchedLease : public HandWritten<sim::Server> {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address());
  }
  /// Starts a process, and returns when it has an entry. It keeps the lock until it is killed.
  sim::Process& start(const mcl::LockOptions& options) {
    const bool is_first = record().empty();
    const int before = sim::waiters(server);
    processes.emplace_back([this, options] {
      mcl::Lock lock(new_client(), "key", options);
      lock.lock();
      grants.push_back(sim::now());
      sim::sleep(1h);
    });
    sim::await([&] { return is_first ? !grants.empty() : sim::waiters(server) > before; });
    return processes.back();
  }
  sim::Time time_to_next_grant() {
    const auto before = grants.size();
    return sim::time_of([&] { sim::await([&] { return grants.size() > before; }); });
  }
  void TearDown() override {
    for (const sim::Process& one : processes) one.kill();
  }

  std::vector<sim::Time> grants;
  std::deque<sim::Process> processes;
};

TEST_F(WatchedLease, ThatIsLengthenedBeforeAWaiterLastsItsNewLength) {
  const auto client = new_client();
  mcl::RLock outer(client, "key", {.timeout = 200ms, .renew = false});
  mcl::RLock inner(client, "key", {.timeout = 20s, .renew = false});
  outer.lock();
  start({});
  inner.lock();
  ASSERT_TRUE(inner.extend());
  append(" =" + part("\\+([^:]*):") + ":0" + time_in(3));  // a late renewal of the short lease
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), 20s, 24'500ms));
}

TEST_F(WatchedLease, IsBoundedAgainAfterItsHolderHasRewrittenIt) {
  const sim::Process holder([&] {
    const auto client = new_client();
    mcl::RLock outer(client, "key", {.timeout = 200ms, .renew = true});
    mcl::RLock inner(client, "key", {.timeout = 1s, .renew = false});
    outer.lock();
    inner.lock();
    sim::await([&] { return sim::waiters(server) == 1; });
    ASSERT_TRUE(inner.extend());
    sim::sleep(2s);
    sim::this_process::kill();
  });
  sim::sleep(50ms);
  start({});
  holder.join();
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), 660ms, bound_of(1s)));
}

TEST_F(WatchedLease, OfAnEarlierVersionLastsUntilItsEnd) {
  for (const std::string word : {" =old.1:", " %old.1:0:"}) {
    put("mcl2 " + time_in(900) + " +" + entry("old.1", time_in(3), "200"));
    const sim::Process& waiter = start({});
    append(word + time_in(20));
    EXPECT_TRUE(sim::is_within(time_to_next_grant(), 19s, 22s));
    waiter.kill();
  }
}

TEST_F(WatchedLease, DoesNotCutAMinimumLockTimeShort) {
  mcl::Lock lock(new_client(), "key", {.timeout = 200ms, .at_least = 20s});
  lock.lock();
  start({});
  ASSERT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), 19'900ms, 20'100ms));
}

TEST_F(WatchedLease, DoesNotCutAMinimumLockTimeShortAfterALateRenewal) {
  mcl::Lock lock(new_client(), "key", {.timeout = 2s, .at_least = 20s});
  lock.lock();
  start({});
  ASSERT_EQ(lock.release(), mcl::Release::released);
  append(" =" + part("\\+([^:]*):") + ":0" + time_in(4));
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), 19'900ms, 20'100ms));
}

// All waiters stand still after a grant, as on a suspended host, so none can show that it lives.
// The first to go on finds all entries unchanged, but may remove only the one that has not
// confirmed.
TEST_F(WatchedLease, OfADeadWaiterCostsNoLivingOneItsPlaceAfterAStall) {
  mcl::Lock holder(new_client(), "key");
  holder.lock();
  const sim::Process& dead = start({});
  const sim::Process& next = start({});
  const sim::Process& last = start({});
  dead.kill();
  holder.unlock();
  sim::sleep(600ms);
  next.pause(1'900ms);
  last.pause(1'800ms);

  time_to_next_grant();
  next.kill();  // it has kept its place, so it is the holder
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), 29s, 35s));
}

// The word of an unanswered extension raises COUNT, and makes the `cas` of the next one fail.
TEST_F(WatchedLease, DoesNotCountFromALateWord) {
  mcl::Lock lock(mcl::MemcachedClient(server.address(), {.operation_timeout = 20ms}), "key",
                 {.timeout = 1s, .renew = false});
  lock.lock();
  server.pause(30ms);
  EXPECT_THROW((void)lock.extend(), mcl::Unavailable);
  ASSERT_TRUE(lock.extend());
  append(" =" + part("\\+([^:]*):") + ":0" + time_in(10));
  start({});
  sim::sleep(500ms);
  ASSERT_TRUE(lock.extend());
  const sim::Time left = lock.remaining();
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), left, bound_of(1s)));
}

TEST_F(WatchedLease, OfAThreadThatOverrunsEndsForEachThreadBehindIt) {
  const auto client = new_client();
  warm_up(client);
  std::vector<std::jthread> threads(4);
  for (auto& thread : threads) {
    thread = std::jthread([&] {
      mcl::Lock lock(client, "key", {.timeout = 200ms, .interval = 10s, .renew = false});
      lock.lock();
      grants.push_back(sim::now());
      sim::sleep(10s);
    });
  }
  threads.clear();
  for (std::size_t at = 1; at < grants.size(); ++at)
    EXPECT_TRUE(sim::is_within(grants[at] - grants[at - 1], 199ms, bound_of(200ms)));
}

class ShortLease : public WatchedLease, public testing::WithParamInterface<int> {
 protected:
  const milliseconds lease{GetParam()};
};
INSTANTIATE_TEST_SUITE_P(Of, ShortLease, testing::Values(100, 200, 1'000, 2'000, 5'000),
                         testing::PrintToStringParamName());

TEST_P(ShortLease, OfADeadHolderEndsInTime) {
  const sim::Process& holder = start({.timeout = lease});
  holder.kill();
  start({});
  time_to_next_grant();
  EXPECT_TRUE(sim::is_within(grants[1] - grants[0], lease, bound_of(lease)));
}

TEST_P(ShortLease, OfEachDeadLeaderEndsInTime) {
  for (int count = 0; count < 3; ++count) start({.timeout = lease, .renew = true});
  for (const std::size_t leader : {0U, 1U}) {
    sim::sleep(sim::between(1s, 12s));
    EXPECT_EQ(grants.size(), leader + 1);
    processes[leader].kill();
    EXPECT_TRUE(sim::is_within(time_to_next_grant(), lease * 2 / 3, bound_of(lease)));
  }
}

TEST_P(ShortLease, OfManyDeadWaitersIsWaitedOutOnce) {
  mcl::Lock holder(new_client(), "key");
  holder.lock();
  for (int count = 0; count < 10; ++count) start({.timeout = lease});
  const sim::Process& first_alive = start({.timeout = 10s});
  start({});
  sim::sleep(sim::between(1s, 5s));
  for (std::size_t at = 0; at < 10; ++at) processes[at].kill();
  holder.unlock();
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), 0s, bound_of(lease)));
  sim::sleep(1s);
  first_alive.kill();  // it has kept its place, so it is the holder
  EXPECT_TRUE(sim::is_within(time_to_next_grant(), 8s, 10s));
}

using WatchedSet = ThreeServers;

TEST_F(WatchedSet, OfADeadHolderEndsAfterOneLeaseForAllKeysAndReplicas) {
  for (const bool majority : {false, true}) {
    const mcl::LockOptions options{.timeout = 1s, .renew = true, .majority = majority};
    const sim::Process holder([&] {
      mcl::LockSet set(new_client(), {"a", "b", "c"}, options);
      set.lock();
      sim::sleep(sim::between(1s, 3s));
      sim::this_process::kill();
    });
    sim::sleep(100ms);
    std::jthread waiter([&] { lock_once(mcl::LockSet(client, {"a", "b", "c"}, options)); });
    holder.join();
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { waiter.join(); }), 660ms, bound_of(1s)));
  }
}

}  // namespace
}  // namespace watched_lease_test
