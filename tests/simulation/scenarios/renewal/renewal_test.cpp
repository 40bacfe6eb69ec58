// Which holds renew a lease, for how long, and what that costs a short hold.
#include <algorithm>
#include <deque>
#include <mutex>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "three_servers.hpp"

namespace renewal_test {
namespace {

void do_nothing() {}
void work_for_two_minutes() { sim::sleep(2min); }

class Renewal : public ThreeServers {};

TEST_F(Renewal, IsTheDefaultOfLocksAndWrappers) {
  mcl::Lock lock(client, "lock");
  mcl::RLock reentrant(client, "rlock");
  mcl::LockSet set(client, {"a", "b"});
  mcl::MajorityLock majority(client, "majority");
  const std::scoped_lock held(lock, reentrant, set, majority);
  EXPECT_NO_THROW(mcl::with_lock(client, "key", work_for_two_minutes)());
  EXPECT_NO_THROW(mcl::with_rlock(client, "key", work_for_two_minutes, {.timeout = 1s})());
  mcl::set_default_client(client);
  EXPECT_NO_THROW(mcl::with_lock("key", work_for_two_minutes)());
  EXPECT_NO_THROW(mcl::with_rlock("key", work_for_two_minutes)());
  EXPECT_TRUE(lock.owns_lock() && reentrant.owns_lock() && set.owns_lock() && majority.owns_lock());
}

TEST_F(Renewal, IsOnWithAPositionalTimeout) {
  EXPECT_NO_THROW(mcl::with_lock(client, "key", work_for_two_minutes, 30s)());
  EXPECT_NO_THROW(mcl::with_rlock(client, "key", work_for_two_minutes, 30s, 50ms)());
}

TEST_F(Renewal, IsOffForAZLock) {
  mcl::with_zlock<Conflict>(client, "key", [](const mcl::Lease& lease) {
    work_for_two_minutes();
    EXPECT_FALSE(lease.owns_lock());
  })();
}

TEST_F(Renewal, OfAnInnerRLockEndsBeforeTheEnclosingZLockCall) {
  for (const std::chrono::milliseconds timeout : {1s, 10s}) {
    bool has_inner_returned = false;
    const std::jthread hung(mcl::with_zlock<Conflict>(
        client, "key",
        [&] {
          mcl::with_rlock(client, "key", work_for_two_minutes, {.timeout = timeout})();
          has_inner_returned = true;
          work_for_two_minutes();
        },
        {.timeout = timeout}));
    sim::await([&] { return has_inner_returned; });
    EXPECT_TRUE(mcl::Lock(new_client(), "key").try_lock_for(timeout + 1s));
  }
}

TEST_F(Renewal, DoesNotOutliveAReservation) {
  mcl::ZLock<Conflict> renewed(client, "key", {.timeout = 2s, .renew = true});
  mcl::ZLock<Conflict> fixed(client, "key", {.timeout = 2s});
  renewed.lock();
  renewed.reserve();
  const std::lock_guard held(fixed);
  sim::sleep(3s);
  EXPECT_FALSE(fixed.owns_lock());
}

TEST_F(Renewal, GrowsTheLeasesOfASetFromTheEndOfItsWait) {
  const auto both_keys = [] { return std::vector<std::string>{"a", "b"}; };
  const auto work = [](const mcl::Lease& lease) {
    sim::sleep(9s);
    EXPECT_TRUE(lease.owns_lock());
  };
  for (const std::string& contended_key : both_keys()) {
    const auto holder = hold_elsewhere(contended_key, 3s);
    mcl::with_zlock<Conflict>(client, both_keys, work, {.timeout = 10s, .first_lease = 1s})();
  }
}

TEST_F(Renewal, OfAGrowingLeaseStopsForAnExitHandlerThatWaits) {
  sim::Time waited = sim::never;
  sim::Process([&] {
    const auto own = new_client();
    sim::this_process::at_exit(
        [&] { waited = sim::time_of(mcl::with_lock(own, "key", do_nothing)); });
    mcl::ZLock<Conflict> lock(own, "key", {.timeout = 2min, .first_lease = 1s});
    lock.lock();
    sim::this_process::exit();
  }).join();
  EXPECT_TRUE(sim::is_within(waited, 1s, 10s));
}

TEST_F(Renewal, ThatAnExitHasStoppedResumesAfterExtend) {
  bool is_held = false;
  sim::Process([&] {
    const auto own = new_client();
    mcl::Lock lock(own, "key");
    sim::this_process::at_exit([&] {
      EXPECT_FALSE(mcl::Lock(own, "key").try_lock_for(3s));
      EXPECT_TRUE(lock.extend());
      work_for_two_minutes();
      is_held = lock.owns_lock();
    });
    lock.lock();
    sim::this_process::exit();
  }).join();
  EXPECT_TRUE(is_held);
}

TEST_F(Renewal, TakesAFirstLockNoFurtherRoundTrip) {
  const auto round_trips_of_first_lock = [&](const mcl::LockOptions& options) {
    const auto counter = std::make_shared<Recorder>();
    mcl::with_lock(mcl::MemcachedClient(list, {.observer = counter}), "key", do_nothing, options)();
    return counter->round_trips();
  };
  const int fixed = round_trips_of_first_lock({.renew = false});
  EXPECT_EQ(round_trips_of_first_lock({}), fixed);
  EXPECT_GT(round_trips_of_first_lock({.timeout = 1s}), fixed) << "a short lease connects early";
}

TEST_F(Renewal, ConnectsEarlyToADistantServer) {
  sim::Process([&] {
    sim::this_host().lag = 550ms;
    const mcl::MemcachedClient distant(list, {.connect_timeout = 1500ms, .operation_timeout = 3s});
    EXPECT_NO_THROW(mcl::with_lock(distant, "key", [] { sim::sleep(10s); }, {.timeout = 3s})());
  }).join();
}

TEST_F(Renewal, ConnectsEarlyOnlyIfTheLeaseIsShorterThan48RoundTrips) {
  sim::Process([&] {
    sim::this_host().lag = 250ms;
    const mcl::MemcachedClient distant(list);
    // The first measurement of a new client includes the time to connect.
    mcl::with_lock(distant, "key", do_nothing, {.renew = false})();

    mcl::with_lock(distant, "key", do_nothing, {.timeout = 13s})();
    EXPECT_EQ(sim::this_host().most_connections, 1);
    mcl::with_lock(distant, "key", do_nothing, {.timeout = 11s})();
    EXPECT_EQ(sim::this_host().most_connections, 2);
  }).join();
}

TEST_F(Renewal, CostsAFixedLeaseNoConnectionToADistantServer) {
  sim::Process([&] {
    sim::this_host().lag = 550ms;
    const mcl::MemcachedClient distant(list, {.connect_timeout = 3s, .operation_timeout = 3s});
    mcl::Lock lock(distant, "key", {.timeout = 3s, .renew = false});
    const std::lock_guard held(lock);
    EXPECT_EQ(sim::this_host().most_connections, 1);
  }).join();
}

TEST_F(Renewal, AddsManyLocksToANewServerConcurrently) {
  const sim::Server current;
  const sim::Server next;
  const mcl::MemcachedClient own(current.address());
  std::deque<mcl::Lock> locks;
  for (int number = 0; number < 200; ++number)
    locks.emplace_back(own, std::to_string(number), mcl::LockOptions{.timeout = 3s}).lock();
  next.host().lag = 20ms;
  (void)mcl::move_servers(own, next.address());
  sim::sleep(10s);
  EXPECT_TRUE(std::ranges::all_of(locks, &mcl::Lock::owns_lock));
}

TEST_F(Renewal, OfManyLocksStartsFewThreadsAfterARestart) {
  sim::Server server;
  const mcl::MemcachedClient own(server.address());
  std::deque<mcl::Lock> locks;
  for (int number = 0; number < 200; ++number) {
    locks.emplace_back(own, std::to_string(number), mcl::LockOptions{.timeout = 6s}).lock();
    sim::sleep(10ms);
  }
  const int threads_before = sim::this_host().threads_started;
  server.stop();
  sim::sleep(1s);
  server.start();
  sim::sleep(10s);
  EXPECT_LE(sim::this_host().threads_started - threads_before, 16);
  EXPECT_TRUE(std::ranges::all_of(locks, &mcl::Lock::owns_lock));
}

TEST_F(Renewal, OfAShortLeaseOvertakesABacklogOfLongLeases) {
  const sim::Server server;
  server.host().lag = 20ms;
  mcl::Lock brief(mcl::MemcachedClient(server.address()), "brief", {.timeout = 2s});
  const std::lock_guard held(brief);
  std::deque<mcl::Lock> others;
  {
    std::deque<std::jthread> threads;
    for (int number = 0; number < 100; ++number) {
      auto& lock =
          others.emplace_back(mcl::MemcachedClient(server.address()), std::to_string(number));
      threads.emplace_back([&lock] { lock.lock(); });
    }
  }
  sim::sleep(40s);
  EXPECT_TRUE(brief.owns_lock());
  EXPECT_TRUE(std::ranges::all_of(
      others, [](mcl::Lock& lock) { return lock.release() == mcl::Release::released; }));
}

TEST_F(Renewal, OfAGrowingLeaseContinuesDuringInnerHoldsWithAMaxHold) {
  const auto inner = mcl::with_rlock(client, "key", [] { sim::sleep(190ms); },
                                     {.timeout = 200ms, .max_hold = 200ms});
  mcl::ZLock<Conflict> outer(client, "key", {.timeout = 30s, .first_lease = 1s});
  const std::lock_guard held(outer);
  for (int calls = 0; calls < 100; ++calls) ASSERT_NO_THROW(inner());
}

/// The parameter is LockOptions::majority.
class NestedRenewal : public ThreeServers, public testing::WithParamInterface<bool> {
 protected:
  [[nodiscard]] mcl::RLock fixed() const {
    return {client, "key", {.timeout = 3s, .renew = false, .majority = GetParam()}};
  }
  [[nodiscard]] mcl::RLock renewed(std::chrono::milliseconds max_hold = {}) const {
    return {client, "key", {.timeout = 3s, .max_hold = max_hold, .majority = GetParam()}};
  }
  static sim::Time time_until_loss(const mcl::RLock& lock) {
    return sim::time_of([&] { sim::await([&] { return !lock.owns_lock(); }); });
  }
};
INSTANTIATE_TEST_SUITE_P(Majority, NestedRenewal, testing::Bool());

TEST_P(NestedRenewal, LastsAsLongAsTheInnerHold) {
  auto outer = fixed();
  auto inner = renewed();
  const std::lock_guard held(outer);
  inner.lock();
  work_for_two_minutes();
  EXPECT_EQ(inner.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(time_until_loss(outer), 1'500ms, 3s));
  EXPECT_TRUE(mcl::Lock(new_client(), "key", {.majority = GetParam()}).try_lock_for(4s));
}

TEST_P(NestedRenewal, ContinuesWhileAnyHoldAsksForIt) {
  auto first = renewed();
  auto second = renewed();
  auto third = fixed();
  first.lock();
  second.lock();
  const std::lock_guard held(third);
  first.unlock();
  work_for_two_minutes();
  EXPECT_EQ(second.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(time_until_loss(third), 1'500ms, 3s));
}

TEST_P(NestedRenewal, SavesALeaseThatIsAlmostOver) {
  auto outer = fixed();
  auto inner = renewed();
  const std::lock_guard held(outer);
  sim::sleep(2'500ms);
  inner.lock();
  work_for_two_minutes();
  EXPECT_EQ(inner.release(), mcl::Release::released);
}

TEST_P(NestedRenewal, StopsAtTheMaxHoldOfAnInnerHold) {
  auto outer = renewed();
  const std::lock_guard held(outer);
  work_for_two_minutes();
  const std::string error = message_of<mcl::LeaseLost>(mcl::with_rlock(
      client, "key",
      [&] { EXPECT_TRUE(sim::is_within(time_until_loss(outer), 9'999ms, 10'002ms)); },
      {.timeout = 3s, .max_hold = 10s, .majority = GetParam()}));
  EXPECT_TRUE(contains(error, "max_hold"));
}

TEST_P(NestedRenewal, StopsAtTheMaxHoldOfTheOuterHold) {
  auto outer = renewed(10s);
  auto inner = renewed();
  const std::lock_guard outer_held(outer);
  const std::lock_guard inner_held(inner);
  EXPECT_TRUE(sim::is_within(time_until_loss(inner), 9'500ms, 10s));
}

TEST_P(NestedRenewal, ReportsAnExceededInnerMaxHoldOnTimeAndFreesTheKeyWithinALease) {
  auto outer = renewed();
  auto inner = renewed(10s);
  const std::lock_guard outer_held(outer);
  const std::stop_token lost = outer.lost();
  const std::lock_guard inner_held(inner);
  const auto await_stop = [&] { sim::await([&] { return lost.stop_requested(); }); };
  EXPECT_TRUE(sim::is_within(sim::time_of(await_stop), 9'990ms, 10'010ms));
  EXPECT_TRUE(mcl::Lock(new_client(), "key", {.majority = GetParam()}).try_lock_for(7s));
}

TEST_P(NestedRenewal, OutlastsAnInnerMaxHoldThatIsShorterThanTheLease) {
  auto outer = renewed();
  const std::lock_guard held(outer);
  const auto overrun = [] { sim::sleep(2'900ms); };
  EXPECT_NO_THROW(mcl::with_rlock(client, "key", overrun,
                                  {.timeout = 1s, .max_hold = 1s, .majority = GetParam()})());
}

TEST_P(NestedRenewal, ContinuesThroughBackToBackInnerHoldsWithAMaxHold) {
  mcl::RLock outer(client, "key", {.majority = GetParam()});
  const std::lock_guard held(outer);
  const auto inner = mcl::with_rlock(client, "key", [] { sim::sleep(100ms); },
                                     {.timeout = 1s, .max_hold = 1s, .majority = GetParam()});
  for (int calls = 0; calls < 1'000; ++calls) {
    ASSERT_NO_THROW(inner());
    ASSERT_GT(outer.lease().remaining(), 19s);
  }
}

TEST_P(NestedRenewal, CountsTheMaxHoldOfASetFromTheEndOfItsWait) {
  const auto both_keys = [] { return std::vector<std::string>{"key", "other"}; };
  for (const bool is_renewed : {false, true}) {
    auto outer = is_renewed ? renewed() : fixed();
    const auto holder = hold_elsewhere("other", 20s, GetParam());
    const std::lock_guard held(outer);
    const auto hang = [&] {
      EXPECT_TRUE(sim::is_within(time_until_loss(outer), 4'500ms, 5'002ms));
    };
    EXPECT_THROW(mcl::with_rlock(client, both_keys, hang,
                                 {.timeout = 3s, .max_hold = 5s, .majority = GetParam()})(),
                 mcl::LeaseLost);
  }
}

TEST_P(NestedRenewal, ResumesWhenAHoldEndsShortlyBeforeItsMaxHold) {
  auto outer = renewed();
  auto inner = renewed(10s);
  const std::lock_guard held(outer);
  inner.lock();
  sim::sleep(9'990ms);
  inner.unlock();
  work_for_two_minutes();
  EXPECT_TRUE(outer.owns_lock());
}

}  // namespace
}  // namespace renewal_test
