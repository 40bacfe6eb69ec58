// Shared locks and slots: which clients hold a lock together, which wait, and which are refused.
#include <gtest/gtest.h>

#include <atomic>
#include <mutex>
#include <shared_mutex>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace modes_test {
namespace {

class Modes : public testing::Test {
 protected:
  Modes() {
    mcl::ClientOptions options;
    options.observer = recorder;
    client.emplace(patient_client(server.address(), options));
  }
  /// The owner is not this thread, so the lock skips the local queue.
  static mcl::LockOptions reader() {
    return {.owner = mcl::OwnerId::unique(), .mode = mcl::Mode::shared};
  }
  static mcl::LockOptions writer() { return {.owner = mcl::OwnerId::unique()}; }
  static mcl::LockOptions one_of(int slots) {
    return {.owner = mcl::OwnerId::unique(), .slots = slots};
  }
  [[nodiscard]] mcl::RLock lock(const mcl::LockOptions& options) const {
    return {*client, "key", options};
  }
  [[nodiscard]] std::size_t waiters() const {
    const auto status = mcl::inspect(*client, "key");
    return status ? status->waiters.size() : 0;
  }
  [[nodiscard]] std::size_t holders() const {
    const auto status = mcl::inspect(*client, "key");
    return status ? status->holders.size() : 0;
  }

  LocalServer server;
  std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  std::optional<mcl::MemcachedClient> client;
};

TEST_F(Modes, ReadersHoldItTogetherAndAWriterAlone) {
  auto first = lock(reader());
  auto second = lock(reader());
  auto third = lock(writer());
  first.lock();
  EXPECT_TRUE(second.try_lock());
  EXPECT_EQ(holders(), 2U);
  EXPECT_FALSE(third.try_lock());
  EXPECT_EQ(first.release(), mcl::Release::released);
  EXPECT_FALSE(third.try_lock());
  EXPECT_EQ(second.release(), mcl::Release::released);
  EXPECT_TRUE(third.try_lock());
  EXPECT_FALSE(first.try_lock());
  EXPECT_EQ(third.release(), mcl::Release::released);
  EXPECT_TRUE(server.has_lost("memcachedlock:key"));
}

TEST_F(Modes, TheStandardsGuardsHoldItShared) {
  mcl::Lock one(*client, "key");
  mcl::Lock two(*client, "key");
  mcl::Lock other(*client, "key");
  {
    const std::shared_lock first(one);
    std::shared_lock second(two, std::try_to_lock);
    EXPECT_TRUE(second.owns_lock());
    EXPECT_FALSE(other.try_lock());
    second.unlock();
    EXPECT_TRUE(second.try_lock_for(patience));
    second.unlock();
    EXPECT_TRUE(second.try_lock_until(std::chrono::steady_clock::now() + patience));
  }
  const std::unique_lock alone(other);
  EXPECT_FALSE(one.try_lock_shared());
  EXPECT_FALSE(one.try_lock_shared_for(1ms));
}

// Promise: readers in one local queue hold the lock together, although only the first asks
// memcached.
TEST_F(Modes, ReadersInOneLocalQueueAreGrantedTogether) {
  mcl::Lock first(*client, "key");
  first.lock();
  constexpr int count = 5;
  std::atomic<int> inside{0};
  std::vector<std::thread> threads;
  for (int i = 0; i < count; ++i) {
    threads.emplace_back([&] {
      mcl::Lock mine(*client, "key", {.mode = mcl::Mode::shared});
      mine.lock();
      ++inside;
      EXPECT_TRUE(eventually([&] { return inside == count; }));
    });
  }
  ASSERT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) == count; }));
  EXPECT_EQ(first.release(), mcl::Release::released);
  for (std::thread& thread : threads) thread.join();
}

TEST_F(Modes, ASlotThatIsReleasedIsFree) {
  auto first = lock(one_of(2));
  auto second = lock(one_of(2));
  auto third = lock(one_of(2));
  EXPECT_TRUE(first.try_lock());
  EXPECT_TRUE(second.try_lock());
  EXPECT_FALSE(third.try_lock());
  EXPECT_EQ(first.release(), mcl::Release::released);
  EXPECT_TRUE(third.try_lock());
}

TEST_F(Modes, DifferentNumbersOfSlotsAreAnError) {
  auto held = lock(one_of(3));
  held.lock();
  auto other = lock(one_of(4));
  try {
    other.lock();
    FAIL();
  } catch (const mcl::SlotsDiffer& error) {
    EXPECT_EQ(error.ours(), 4);
    EXPECT_EQ(error.theirs(), 3);
    EXPECT_EQ(error.key(), "key");
    EXPECT_EQ(error.server(), server.address());
  }
  EXPECT_THROW((void)other.try_lock(), mcl::SlotsDiffer);
  EXPECT_THROW((void)lock(reader()).try_lock(), mcl::SlotsDiffer);
  EXPECT_EQ(holders(), 1U);
  EXPECT_EQ(waiters(), 0U);
  EXPECT_EQ(recorder->count(mcl::EventKind::given_up), 3);
  EXPECT_EQ(held.release(), mcl::Release::released);

  auto shared = lock(reader());
  shared.lock();
  EXPECT_THROW((void)other.try_lock(), mcl::SlotsDiffer);
  EXPECT_EQ(holders(), 1U);
}

TEST_F(Modes, ASelfDeadlockIsAnErrorAtOnce) {
  mcl::RLock outer(*client, "key", {.mode = mcl::Mode::shared});
  outer.lock();
  mcl::RLock inner(*client, "key");
  EXPECT_THROW(inner.lock(), mcl::WouldDeadlock);
  EXPECT_THROW((void)inner.try_lock(), mcl::WouldDeadlock);
  EXPECT_NO_THROW(outer.lock_shared());
}

TEST_F(Modes, SharedInsideExclusiveCountsInTheProcess) {
  mcl::RLock outer(*client, "key", {.renew = false, .restart_guard = unwatched});
  outer.lock();
  const int before = recorder->round_trips();
  mcl::RLock inner(*client, "key", {.renew = false, .mode = mcl::Mode::shared});
  inner.lock();
  outer.lock_shared();
  outer.unlock_shared();
  EXPECT_EQ(inner.fencing_token(), outer.fencing_token());
  EXPECT_EQ(inner.release(), mcl::Release::released);
  EXPECT_EQ(recorder->round_trips(), before);
  EXPECT_EQ(outer.release(), mcl::Release::released);
}

TEST_F(Modes, ANamedOwnerInTwoModesWouldDeadlock) {
  const mcl::OwnerId owner = mcl::OwnerId::named("job");
  mcl::RLock reading(*client, "key", {.owner = owner, .mode = mcl::Mode::shared});
  reading.lock();
  EXPECT_TRUE(ended_well(in_child([&] {
    const auto mine = patient_client(server.address());
    mcl::RLock more(mine, "key", {.owner = owner, .mode = mcl::Mode::shared});
    if (!more.try_lock() || more.fencing_token() != reading.fencing_token()) return false;
    mcl::RLock writing(mine, "key", {.owner = owner});
    try {
      writing.lock();
    } catch (const mcl::WouldDeadlock&) {
      return more.release() == mcl::Release::released;
    }
    return false;
  })));
  EXPECT_TRUE(ended_well(in_child([&] {
    const auto mine = patient_client(server.address());
    mcl::RLock writing(mine, "key", {.owner = owner});
    try {
      (void)writing.try_lock();
    } catch (const mcl::WouldDeadlock&) {
      return true;
    }
    return false;
  })));
  EXPECT_EQ(holders(), 1U);
  EXPECT_EQ(waiters(), 0U);
}

TEST_F(Modes, BadOptionsAreRefusedBeforeAnyRequest) {
  for (const int slots : {0, -1, 1'001}) {
    EXPECT_THROW((void)lock({.slots = slots}), mcl::InvalidOption);
  }
  EXPECT_NO_THROW((void)lock({.slots = 1'000}));
  EXPECT_THROW((void)lock({.mode = mcl::Mode::shared, .slots = 2}), mcl::InvalidOption);
  EXPECT_NO_THROW((void)lock({.mode = mcl::Mode::shared, .slots = 1}));
  auto slots = lock(one_of(2));
  EXPECT_THROW(slots.lock_shared(), mcl::InvalidOption);
  EXPECT_THROW((void)slots.try_lock_shared(), mcl::InvalidOption);
  EXPECT_EQ(recorder->round_trips(), 0);
}

TEST_F(Modes, TokensRiseFromReadersToWritersAndBack) {
  mcl::FencingToken last;
  for (int round = 0; round < 5; ++round) {
    auto reading = lock(reader());
    auto also = lock(reader());
    reading.lock();
    also.lock();
    const auto highest = std::max(reading.fencing_token(), also.fencing_token());
    EXPECT_GT(reading.fencing_token(), last);
    EXPECT_GT(also.fencing_token(), last);
    reading.unlock();
    also.unlock();
    auto writing = lock(writer());
    writing.lock();
    EXPECT_GT(writing.fencing_token(), highest);
    last = writing.fencing_token();
  }
}

TEST_F(Modes, DecoratorsTakeTheMode) {
  auto reading = lock(reader());
  reading.lock();
  const auto read = mcl::with_lock(
      *client, [] { return "key"; }, [] { return 1; }, {.mode = mcl::Mode::shared});
  EXPECT_EQ(read(), 1);
  EXPECT_EQ(reading.release(), mcl::Release::released);
}

TEST_F(Modes, BreakLockRemovesOnlyTheGivenHolder) {
  auto first = lock(reader());
  auto second = lock(reader());
  first.lock();
  second.lock();
  auto status = mcl::inspect(*client, "key");
  ASSERT_TRUE(status);
  EXPECT_EQ(status->mode, mcl::Mode::shared);
  status->holders.resize(1);
  EXPECT_EQ(mcl::break_lock(*client, *status), mcl::Broken::freed);
  EXPECT_EQ(holders(), 1U);
  EXPECT_FALSE(first.extend());
  EXPECT_TRUE(second.extend());
}

TEST_F(Modes, InspectShowsTheMode) {
  auto slot = lock(one_of(5));
  slot.lock();
  auto status = mcl::inspect(*client, "key");
  ASSERT_TRUE(status);
  EXPECT_EQ(status->slots, 5);
  EXPECT_EQ(status->mode, mcl::Mode::exclusive);
}

TEST_F(Modes, ALongLogIsWrittenAnewWhileManyReadersComeAndGo) {
  auto stays = lock({.timeout = 1h, .mode = mcl::Mode::shared});
  stays.lock();
  std::vector<std::thread> threads;
  for (int i = 0; i < 4; ++i) {
    threads.emplace_back([&] {
      for (int round = 0; round < 300; ++round) {
        auto mine = lock(reader());
        mine.lock();
      }
    });
  }
  std::size_t longest = 0;
  for (std::thread& thread : threads) {
    longest = std::max(longest, server.get("memcachedlock:key").size());
    thread.join();
  }
  EXPECT_LT(longest, 100'000U);
  EXPECT_TRUE(stays.extend());
}

}  // namespace
}  // namespace modes_test
