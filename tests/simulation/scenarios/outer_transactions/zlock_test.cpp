// ZLock in a transaction that the caller began: waits, and reservations that end.
#include <mutex>

#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace zlock_test {
namespace {

class Outside : public testing::Test {
 protected:
  static std::string key() { return "key"; }

  const sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
  const mcl::ZLockOptions options{.transaction = mcl::Transaction::outside};
};

// Promise: a wait ends in a conflict, because the transaction outside may have read old data by
// then. The lock is reserved for the retry.
TEST_F(Outside, AWaitIsAConflictWithAReservation) {
  const sim::Process holder([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
    const std::lock_guard held(lock);
    sim::sleep(sim::between(100ms, 20s));
  });
  sim::sleep(20ms);
  int runs = 0;
  const auto write = mcl::with_zlock<Conflict>(
      client, key, [&] { return ++runs; }, options);
  EXPECT_THROW(write(), Conflict);
  EXPECT_EQ(runs, 0);
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());  // reserved for this owner
  EXPECT_EQ(write(), 1);
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
}

TEST_F(Outside, AReservationThatIsNotUsedRunsOut) {
  const auto write = mcl::with_zlock<Conflict>(
      client, key, [] { throw Conflict(); }, options);
  EXPECT_THROW(write(), Conflict);
  const sim::Time waited = sim::time_of([&] { lock_once(mcl::Lock(client, "key")); });
  EXPECT_TRUE(sim::is_within(waited, 1s, 1s + 10ms));
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

TEST_F(Outside, AConflictWithoutMessageCanBeThrown) {
  struct Silent {};
  mcl::Lock holder(client, "key", {.renew = false});
  holder.lock();
  EXPECT_THROW(mcl::with_zlock<Silent>(
                   client, key, [] {}, options)(),
               Silent);
}

}  // namespace
}  // namespace zlock_test
