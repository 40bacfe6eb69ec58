// LocalQueue: the threads of one process that wait for one lock.
#include "waiting/local_queue.hpp"

#include <gtest/gtest.h>
#include <malloc.h>

#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <variant>

#include "cluster/cluster.hpp"
#include "waiting/pending_call.hpp"

namespace memcachedlock::detail {
namespace {

using namespace std::chrono_literals;

class LocalQueues : public testing::Test {
 protected:
  using Outcome = LocalQueue::Waiter::Outcome;

  struct Waiting {
    explicit Waiting(const SharedSpec& spec, OwnerId owner = OwnerId::this_thread())
        : waiter({RoutedLock(spec), std::move(owner), "h:1:2"}, [this] { ++wakes; }) {}
    /// Until when it sleeps, or nothing if it must act now.
    std::optional<Clock::time_point> sleep_until_woken(
        const LocalQueue::Waiter::Sleep& sleep = {}) {
      return waiter.sleep_until_woken(sleep, woken);
    }
    int wakes = 0;
    std::optional<Handoff> woken;
    LocalQueue::Waiter waiter;
  };
  [[nodiscard]] SharedSpec another_client() const {
    return std::make_shared<const LockSpec>(
        std::make_shared<Cluster>("127.0.0.1:1", ClientOptions{}), Key("queue:", "", "key"),
        LockOptions{}, LockType::lock);
  }
  const SharedSpec spec = another_client();
};

TEST_F(LocalQueues, AreThereWhileSomebodyWaits) {
  EXPECT_FALSE(LocalQueue::has(*spec));
  {
    const Waiting one(spec);
    EXPECT_TRUE(LocalQueue::has(*spec));
    EXPECT_FALSE(
        LocalQueue::has(LockSpec(spec->cluster, Key("queue:", "", "other"), {}, LockType::lock)));
  }
  EXPECT_FALSE(LocalQueue::has(*spec));
}

TEST_F(LocalQueues, LetOnlyTheFirstAsk) {
  std::optional<Waiting> first(std::in_place, spec);
  Waiting second(spec);
  std::optional<Waiting> third(std::in_place, spec);
  EXPECT_TRUE(first->waiter.may_poll());
  EXPECT_FALSE(second.waiter.may_poll());
  EXPECT_TRUE(second.sleep_until_woken());
  first->waiter.poll_after(1h);
  third.reset();  // a waiter behind it does not wake the first
  EXPECT_FALSE(first->waiter.may_poll());
  first.reset();  // the next one polls at once, however long the first would have paused
  EXPECT_EQ(second.wakes, 1);
  EXPECT_FALSE(second.sleep_until_woken());
  EXPECT_TRUE(second.waiter.may_poll());
}

TEST_F(LocalQueues, PauseTheFirstUntilItIsWoken) {
  Waiting first(spec);
  EXPECT_TRUE(first.waiter.may_poll());
  first.waiter.poll_after(1h);
  EXPECT_FALSE(first.waiter.may_poll());
  EXPECT_TRUE(first.sleep_until_woken());
  LocalQueue::wake(*spec);
  EXPECT_EQ(first.wakes, 1);
  EXPECT_FALSE(first.sleep_until_woken());
  EXPECT_TRUE(first.waiter.may_poll());
}

TEST_F(LocalQueues, LoseNoWakeWhileTheFirstAsks) {
  Waiting first(spec);
  EXPECT_TRUE(first.waiter.may_poll());
  LocalQueue::wake(*spec);
  first.waiter.poll_after(1h);
  EXPECT_TRUE(first.waiter.may_poll());
}

TEST_F(LocalQueues, EndANapByALimitOrAStop) {
  Waiting first(spec);
  EXPECT_TRUE(first.waiter.may_poll());
  first.waiter.poll_after(1h);
  std::optional<Handoff> woken;
  const auto soon = Clock::now() + 10min;
  EXPECT_LE(first.waiter.sleep_until_woken({.limit = soon}, woken), soon);
  EXPECT_FALSE(first.waiter.sleep_until_woken({.limit = Clock::now()}, woken));
  EXPECT_TRUE(first.sleep_until_woken());
  EXPECT_FALSE(first.sleep_until_woken({.should_end_now = true}));
}

TEST_F(LocalQueues, HandTheLockToTheFirstThatSleeps) {
  EXPECT_FALSE(LocalQueue::claim(*spec));
  Waiting first(spec);
  Waiting second(spec);
  EXPECT_FALSE(LocalQueue::claim(*spec));  // the first is sending a request
  EXPECT_TRUE(first.waiter.may_poll());
  first.waiter.poll_after(1h);
  EXPECT_TRUE(first.sleep_until_woken({.is_queued_in_memcached = true}));
  {
    const auto claim = LocalQueue::claim(*spec);
    ASSERT_TRUE(claim);
    EXPECT_TRUE(claim->is_queued());
    EXPECT_EQ(claim->lock_request().lock.spec(), spec);
    EXPECT_FALSE(LocalQueue::claim(*spec));
    EXPECT_TRUE(first.sleep_until_woken(
        {.should_end_now = true,
         .is_queued_in_memcached = true}));  // the holder that has claimed it decides
  }
  EXPECT_TRUE(first.sleep_until_woken());  // the holder gave the claim up, so it sleeps on
  auto claim = LocalQueue::claim(*spec);
  ASSERT_TRUE(claim);
  EXPECT_TRUE(claim->is_queued());
  Handoff handoff;
  handoff.acquisition_id = "new";
  EXPECT_TRUE(claim->deliver(std::move(handoff)));
  EXPECT_FALSE(first.sleep_until_woken());
  ASSERT_TRUE(first.woken);
  EXPECT_EQ(first.woken->acquisition_id, "new");
}

TEST_F(LocalQueues, ReturnAHandOverThatNobodyTook) {
  std::optional<Waiting> first(std::in_place, spec);
  EXPECT_TRUE(first->waiter.may_poll());
  first->waiter.poll_after(1h);
  EXPECT_TRUE(first->sleep_until_woken());
  Handoff handoff;
  handoff.server = &RoutedLock(spec).server();
  handoff.acquisition_id = "new";
  EXPECT_TRUE(LocalQueue::claim(*spec)->deliver(std::move(handoff)));
  const auto left = first->waiter.dequeue(std::nullopt, Outcome::gave_up);
  ASSERT_TRUE(left.unused_handed_off_lock);
  EXPECT_EQ(left.unused_handed_off_lock->acquisition_id, "new");
  EXPECT_FALSE(left.queue_entry);
}

// A claimed waiter leaves without waiting for the holder, because that thread may be ending the
// process and never decide.
TEST_F(LocalQueues, AHolderLearnsThatItsClaimedWaiterLeft) {
  std::optional<Waiting> first(std::in_place, spec);
  EXPECT_TRUE(first->waiter.may_poll());
  first->waiter.poll_after(1h);
  EXPECT_TRUE(first->sleep_until_woken());
  auto claim = LocalQueue::claim(*spec);
  ASSERT_TRUE(claim);
  first.reset();
  EXPECT_EQ(claim->lock_request().lock.spec(), spec);
  EXPECT_FALSE(claim->deliver({}));
  claim.reset();
  EXPECT_FALSE(LocalQueue::has(*spec));
}

TEST_F(LocalQueues, PassASeatToTheNextAndReturnTheLastOne) {
  std::optional<Waiting> first(std::in_place, spec);
  Waiting second(spec);
  EXPECT_FALSE(
      first->waiter.dequeue(QueueEntry{RoutedLock(spec), "id"}, Outcome::gave_up).queue_entry);
  first.reset();
  EXPECT_TRUE(second.waiter.may_poll());
  const auto queue_entry = second.waiter.take_queue_entry();
  ASSERT_TRUE(queue_entry);
  EXPECT_EQ(queue_entry->acquisition_id, "id");
  EXPECT_FALSE(second.waiter.take_queue_entry());
  EXPECT_EQ(second.waiter.dequeue(QueueEntry{RoutedLock(spec), "id"}, Outcome::gave_up)
                .queue_entry->acquisition_id,
            "id");
}

TEST_F(LocalQueues, KeepTheNextAsleepWhenTheFirstHasTheLock) {
  Waiting first(spec);
  Waiting second(spec);
  EXPECT_TRUE(first.waiter.may_poll());
  EXPECT_TRUE(second.sleep_until_woken());
  const auto awaits_hand_over_until = Clock::now() + 50ms;
  (void)first.waiter.dequeue(std::nullopt, Outcome::acquired);
  EXPECT_EQ(second.wakes, 0);
  EXPECT_TRUE(!second.waiter.may_poll() || Clock::now() >= awaits_hand_over_until);
}

// One waiter looks at the clock for all, so that the others can sleep on. It wakes the first, which
// may not know yet that it is first.
TEST_F(LocalQueues, LetOneLookAtTheClock) {
  std::optional<Waiting> first(std::in_place, spec);
  Waiting second(spec);
  std::optional<Waiting> last(std::in_place, spec);
  EXPECT_TRUE(first->waiter.may_poll());
  EXPECT_LT(last->sleep_until_woken(), Clock::now() + 1min);
  EXPECT_GT(second.sleep_until_woken(), Clock::now() + 1h);
  (void)first->waiter.dequeue(std::nullopt, Outcome::acquired);
  for (int tries = 0; second.wakes == 0 && tries < 1'000; ++tries) {
    std::this_thread::sleep_for(10ms);
    EXPECT_TRUE(last->sleep_until_woken());
  }
  EXPECT_EQ(second.wakes, 1);
  EXPECT_FALSE(second.sleep_until_woken());
  second.waiter.poll_after(1h);
  EXPECT_TRUE(second.sleep_until_woken());
  last.reset();  // gives up, so the second must look at the clock
  EXPECT_GE(second.wakes, 2);
  EXPECT_LT(second.sleep_until_woken(), Clock::now() + 1min);
}

TEST_F(LocalQueues, LeaveASeatOnlyToWhoMayTakeIt) {
  std::optional<Waiting> first(std::in_place, spec);
  const Waiting reader(spec->as_shared());
  EXPECT_TRUE(
      first->waiter.dequeue(QueueEntry{RoutedLock(spec), "id"}, Outcome::gave_up).queue_entry);
}

TEST_F(LocalQueues, WakeTheNextOfTheSameOwner) {
  const OwnerId owner = OwnerId::unique();
  Waiting first(spec, owner);
  Waiting second(spec, owner);
  EXPECT_TRUE(second.sleep_until_woken());
  (void)first.waiter.dequeue(std::nullopt, Outcome::acquired);
  EXPECT_EQ(second.wakes, 1);
  EXPECT_TRUE(second.waiter.may_poll());
}

TEST_F(LocalQueues, YieldOnlyToTheUnexpiredTurnOfAnEarlierCall) {
  const auto join = [this] {
    return PendingCall::join(spec, OwnerId::unique(), PendingCall::Limit::applies, std::nullopt)
        .value();
  };
  const PendingCall first = join();
  const PendingCall second = join();
  const PendingCall third = join();
  ASSERT_EQ(PendingCall::TurnRequest(second, [] {}).try_begin(1h), std::nullopt);
  EXPECT_FALSE(first.does_earlier_call_need_turn());
  EXPECT_TRUE(third.does_earlier_call_need_turn());

  second.end_turn();
  ASSERT_EQ(PendingCall::TurnRequest(second, [] {}).try_begin(0s), std::nullopt);
  EXPECT_FALSE(third.does_earlier_call_need_turn());
}

TEST(PendingCalls, KeepNoMemoryForPastKeys) {
  const auto cluster = std::make_shared<Cluster>("127.0.0.1:1", ClientOptions{});
  const auto join_keys = [&](int first, int end) {
    for (int key = first; key < end; ++key) {
      const auto spec = std::make_shared<const LockSpec>(
          cluster, Key("pending:", "", std::to_string(key)), LockOptions{}, LockType::lock);
      EXPECT_TRUE(PendingCall::join(spec,
                                    memcachedlock::detail::resolve_owner(OwnerId::this_thread()),
                                    PendingCall::Limit::applies, std::nullopt));
    }
  };
  join_keys(0, 2'000);  // fills the bounded caches
  const auto before = mallinfo2().uordblks;
  join_keys(2'000, 7'000);
  EXPECT_LT(mallinfo2().uordblks, before + 100'000);  // 5,000 queues would take about 900 KB
}

}  // namespace
}  // namespace memcachedlock::detail
