// Shared locks and slots: the order in which waiters are granted them, and holders that die.
#include <vector>

#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace modes_test {
namespace {

class Modes : public testing::Test {
 protected:
  /// The owner is not this thread, so the lock skips the local queue.
  static mcl::LockOptions reader(std::chrono::milliseconds timeout = 30s) {
    return {.timeout = timeout, .owner = mcl::OwnerId::unique(), .mode = mcl::Mode::shared};
  }
  static mcl::LockOptions writer() { return {.owner = mcl::OwnerId::unique()}; }
  static mcl::LockOptions one_of(int slots) {
    return {.owner = mcl::OwnerId::unique(), .slots = slots};
  }
  [[nodiscard]] mcl::RLock lock(const mcl::LockOptions& options) const {
    return {client, "key", options};
  }
  [[nodiscard]] std::size_t holders() const {
    const auto status = mcl::inspect(client, "key");
    return status ? status->holders.size() : 0;
  }
  /// Runs a process that acquires the lock, and is killed.
  void die_holding(const mcl::LockOptions& options) const {
    sim::Process([&] {
      mcl::RLock held(mcl::MemcachedClient(server.address()), "key", options);
      held.lock();
      sim::this_process::kill();
    }).join();
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
};

TEST_F(Modes, AReaderWaitsBehindAWriterThatCameBefore) {
  auto first = lock(reader());
  first.lock();
  int order = 0;
  int writer_at = 0;
  int reader_at = 0;
  std::jthread writing([&] {
    auto mine = lock(writer());
    mine.lock();
    writer_at = ++order;
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  EXPECT_FALSE(lock(reader()).try_lock());
  EXPECT_EQ(sim::waiters(server), 1) << "try_lock() has left again";
  std::jthread reading([&] {
    auto mine = lock(reader());
    mine.lock();
    reader_at = ++order;
  });
  sim::await([&] { return sim::waiters(server) == 2; });
  EXPECT_EQ(first.release(), mcl::Release::released);
  writing.join();
  reading.join();
  EXPECT_EQ(writer_at, 1);
  EXPECT_EQ(reader_at, 2);
}

TEST_F(Modes, ReadersThatWaitSideBySideAreGrantedTogether) {
  auto first = lock(writer());
  first.lock();
  int inside = 0;
  std::vector<std::jthread> threads;
  for (int i = 0; i < 3; ++i) {
    threads.emplace_back([&] {
      auto mine = lock(reader());
      mine.lock();
      ++inside;
      sim::await([&] { return inside == 3; });
    });
  }
  sim::await([&] { return sim::waiters(server) == 3; });
  EXPECT_EQ(first.release(), mcl::Release::released);
  EXPECT_LE(sim::time_of([&] { threads.clear(); }), 10ms);
}

TEST_F(Modes, AWriterOfThisProcessIsNotPassedByReadersOfAnother) {
  mcl::Lock first(client, "key", {.mode = mcl::Mode::shared});
  first.lock();
  std::jthread writing([&] {
    mcl::Lock mine(client, "key");
    mine.lock();
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  EXPECT_FALSE(lock(reader()).try_lock());
  EXPECT_EQ(first.release(), mcl::Release::released);
  writing.join();
}

TEST_F(Modes, AReaderAcquiresBesideOthersInOneRoundTrip) {
  auto first = lock(reader());
  first.lock();
  auto second = lock(reader());
  second.lock();  // now this process knows that the lock is shared
  const int before = recorder->round_trips();
  auto third = lock(reader());
  third.lock();
  EXPECT_EQ(recorder->round_trips() - before, 1);
  EXPECT_EQ(third.release(), mcl::Release::released);
  EXPECT_EQ(recorder->round_trips() - before, 2);
  EXPECT_EQ(holders(), 2U);
  // One round trip also suffices if the lock is free by then.
  EXPECT_EQ(first.release(), mcl::Release::released);
  EXPECT_EQ(second.release(), mcl::Release::released);
  const int later = recorder->round_trips();
  third.lock();
  EXPECT_EQ(recorder->round_trips() - later, 1);
  EXPECT_EQ(holders(), 1U);
}

TEST_F(Modes, ReadersWithLeasesOfOtherLengthsKeepTheirs) {
  auto hour = lock(reader(1h));
  auto brief = lock(reader(1s));
  brief.lock();
  hour.lock();
  EXPECT_GT(hour.remaining(), 1h - 10ms);
  EXPECT_LE(brief.remaining(), 1s);
  EXPECT_TRUE(brief.extend());
  EXPECT_EQ(brief.release(), mcl::Release::released);
  EXPECT_GT(hour.remaining(), 1h - 10ms);
  EXPECT_TRUE(hour.extend());
  EXPECT_EQ(hour.release(), mcl::Release::released);
}

TEST_F(Modes, ADeadReaderKeepsWritersOutForItsLeaseAndReadersNotAtAll) {
  die_holding({.mode = mcl::Mode::shared});
  auto living = lock(reader());
  EXPECT_TRUE(living.try_lock());
  EXPECT_EQ(holders(), 2U);
  EXPECT_FALSE(lock(writer()).try_lock());
  EXPECT_EQ(living.release(), mcl::Release::released);
  auto writing = lock(writer());
  writing.lock();
  EXPECT_TRUE(sim::is_within(sim::now(), 30s, 34'300ms));
  EXPECT_EQ(holders(), 1U);
}

TEST_F(Modes, ADeadWriterInTheQueueDoesNotShutReadersOutForEver) {
  auto first = lock(reader(1h));
  first.lock();
  const sim::Process dead(
      [&] { lock_once(mcl::Lock(mcl::MemcachedClient(server.address()), "key")); });
  sim::await([&] { return sim::waiters(server) == 1; });
  dead.kill();
  auto second = lock(reader());
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { second.lock(); }), 30s, 34'600ms));
  EXPECT_TRUE(first.owns_lock());
  EXPECT_EQ(holders(), 2U);
}

TEST_F(Modes, AsManyHoldItAsThereAreSlots) {
  std::vector<mcl::RLock> inside;
  for (int i = 0; i < 3; ++i) {
    inside.push_back(lock(one_of(3)));
    EXPECT_TRUE(inside.back().try_lock());
  }
  auto more = lock(one_of(3));
  EXPECT_FALSE(more.try_lock());
  EXPECT_FALSE(more.try_lock_for(10ms));
  EXPECT_EQ(holders(), 3U);
  EXPECT_EQ(sim::waiters(server), 0);
  std::jthread waiting([&] { more.lock(); });
  sim::await([&] { return sim::waiters(server) == 1; });
  EXPECT_EQ(inside[1].release(), mcl::Release::released);
  waiting.join();
  EXPECT_TRUE(more.owns_lock());
  EXPECT_EQ(holders(), 3U);
}

TEST_F(Modes, AnExclusiveLockTakesAllSlots) {
  auto slot = lock(one_of(2));
  auto whole = lock(writer());
  slot.lock();
  EXPECT_FALSE(whole.try_lock());
  std::jthread waiting([&] { whole.lock(); });
  sim::await([&] { return sim::waiters(server) == 1; });
  EXPECT_FALSE(lock(one_of(2)).try_lock());
  EXPECT_EQ(slot.release(), mcl::Release::released);
  waiting.join();
  EXPECT_FALSE(lock(one_of(2)).try_lock());
}

// Fault: two clients with different numbers of slots wait behind an exclusive lock. Promise: the
// second one gets an error as soon as the first one holds a slot.
TEST_F(Modes, AWaiterLearnsOfDifferentSlots) {
  auto whole = lock(writer());
  whole.lock();
  auto three = lock(one_of(3));
  auto four = lock(one_of(4));
  std::jthread first([&] { three.lock(); });
  sim::await([&] { return sim::waiters(server) == 1; });
  std::jthread second([&] { EXPECT_THROW(four.lock(), mcl::SlotsDiffer); });
  sim::await([&] { return sim::waiters(server) == 2; });
  EXPECT_EQ(whole.release(), mcl::Release::released);
  first.join();
  second.join();
  EXPECT_EQ(holders(), 1U);
  EXPECT_EQ(sim::waiters(server), 0);
}

// Fault: a holder has died whose number of slots or mode differs. Promise: after its lease it
// refuses no other client.
TEST_F(Modes, ExpiredHoldersRefuseNoOtherMode) {
  const auto gets_in_after = [&](const mcl::LockOptions& dead, const mcl::LockOptions& next) {
    die_holding(dead);
    sim::sleep(34s);
    return lock(next).try_lock();
  };
  EXPECT_TRUE(gets_in_after({.slots = 3}, one_of(4)));
  EXPECT_TRUE(gets_in_after({.mode = mcl::Mode::shared}, one_of(2)));
  const mcl::OwnerId owner = mcl::OwnerId::named("job");
  EXPECT_TRUE(gets_in_after({.owner = owner, .mode = mcl::Mode::shared}, {.owner = owner}));
}

// Promise: a reservation is no hold, so its owner can acquire the lock in another mode.
TEST_F(Modes, AReservationCausesNoDeadlockError) {
  mcl::ZLockOptions options;
  options.owner = mcl::OwnerId::named("job");
  mcl::ZLock<Conflict> zlock(client, "key", options);
  zlock.lock_shared();
  zlock.reserve();
  EXPECT_TRUE(zlock.try_lock());
}

// Fault: a reader gives up its position in the queue, and a writer of its process waits. Promise:
// the writer does not take that position over, because it is a reader's.
TEST_F(Modes, AQueueEntryIsLeftOnlyToAWaiterOfItsMode) {
  const sim::Process other([&] {  // so that waiters here queue in memcached
    mcl::Lock first(mcl::MemcachedClient(server.address()), "key");
    first.lock();
    sim::sleep(10s - sim::now());
    EXPECT_EQ(first.release(), mcl::Release::released);
  });
  sim::sleep(1s);
  std::stop_source stop;
  std::jthread reading([&] {
    mcl::Lock mine(client, "key", {.mode = mcl::Mode::shared});
    EXPECT_THROW(mine.lock(stop.get_token()), mcl::Cancelled);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  std::jthread writing([&] {
    mcl::Lock mine(client, "key");
    mine.lock();
    EXPECT_FALSE(lock(reader()).try_lock());
  });
  sim::await([&] { return recorder->count(mcl::EventKind::contended) == 2; });
  stop.request_stop();
  reading.join();
  writing.join();
  EXPECT_TRUE(sim::is_within(sim::now(), 10s, 10s + 10ms));
}

TEST_F(Modes, ReservationsInAWeakerModeAreGivenUp) {
  mcl::ZLock<Conflict> zlock(client, "key");
  zlock.lock_shared();
  zlock.reserve();
  EXPECT_LE(sim::time_of([&] { zlock.lock(); }), 10ms);
  EXPECT_EQ(holders(), 1U);
}

}  // namespace
}  // namespace modes_test
