// A ZLock's reservation keeps the lock for its owner between two attempts. Several threads of that
// owner may come back to it.
#include "scenario.hpp"

namespace reservation_test {
namespace {

struct Conflict {};
using ZLock = mcl::ZLock<Conflict>;

class Reservation : public testing::Test {
 protected:
  static mcl::ZLockOptions of(const mcl::OwnerId& owner) {
    mcl::ZLockOptions options;
    options.owner = owner;
    options.on_unavailable = mcl::OnUnavailable::fail;
    return options;
  }
  /// Checks that the lock is held, and that another owner can't acquire it.
  void expect_alone(const mcl::BasicLock& lock) const {
    EXPECT_TRUE(lock.owns_lock());
    EXPECT_FALSE(mcl::Lock(stranger, lock.key()).try_lock());
    EXPECT_TRUE(lock.owns_lock());
  }
  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
  const mcl::MemcachedClient stranger{server.address()};
};

// Promise: an inner lock may turn on the renewal, although the outermost did not.
TEST_F(Reservation, AnInnerLevelMayRenew) {
  mcl::RLock outer(client, "key", {.renew = false});
  outer.lock();
  mcl::RLock inner(client, "key", {.renew = true});
  inner.lock();
  sim::sleep(2min);
  EXPECT_TRUE(inner.owns_lock());
  EXPECT_EQ(inner.release(), mcl::Release::released);
  EXPECT_EQ(outer.release(), mcl::Release::released);
}

// Fault: an inner lock that turned on the renewal hangs. Promise: its max_hold ends the renewal.
TEST_F(Reservation, AnInnerLevelMayLimitItsRenewal) {
  mcl::RLock outer(client, "key", {.renew = false});
  outer.lock();
  mcl::RLock inner(client, "key", {.renew = true, .max_hold = 65s});
  inner.lock();
  const sim::Time since = sim::now();
  sim::Time lost_at = sim::never;
  const std::stop_callback on_loss(inner.lost(), [&] { lost_at = sim::now(); });
  sim::sleep(2min);
  // A loss is reported 500 ms before the end of the lease.
  EXPECT_TRUE(sim::is_within(lost_at - since, 64'490ms, 64'510ms));
}

// Fault: a thread takes up a shared reservation, while another thread of the owner asks for an
// exclusive lock. Promise: no thread loses a lock that it has acquired.
TEST_F(Reservation, IsTakenUpByOneThreadAtATime) {
  const auto options = of(mcl::OwnerId::unique());
  ZLock first(client, "key", options);
  first.lock_shared();
  first.reserve();
  server.pause(10ms);
  const std::jthread reader([&] {
    sim::sleep(sim::between(1us, 20ms));
    ZLock lock(client, "key", options);
    lock.lock_shared();
    sim::sleep(1s);  // until the writer has tried
    expect_alone(lock);
  });
  sim::sleep(sim::between(1us, 20ms));
  ZLock writer(client, "key", options);
  try {
    if (writer.try_lock()) expect_alone(writer);
  } catch (const mcl::WouldDeadlock&) {  // the reader holds the lock
  }
}

// Fault: a reservation ends just as its owner comes back. Promise: lock() acquires the lock anew.
TEST_F(Reservation, ThatEndsIsNotTakenForALock) {
  auto options = of(mcl::OwnerId::this_thread());
  ZLock lock(client, "key", options);
  for (int round = 0; round < 50; ++round) {
    lock.lock();
    lock.reserve();
    const int sign = sim::one_of({-1, 1});
    sim::sleep(options.reservation + sign * sim::between(100ns, 1ms));
    mcl::RLock again(client, "key");
    again.lock();
    ASSERT_TRUE(again.owns_lock()) << round;
    EXPECT_EQ(again.release(), mcl::Release::released);
  }
}

TEST_F(Reservation, TheReturningLocksOptionsCount) {
  auto options = of(mcl::OwnerId::this_thread());
  options.reservation = 1h;  // longer than any lease that the server knows of
  ZLock first(client, "key", options);
  first.lock();
  first.reserve();
  sim::sleep(35s);
  EXPECT_FALSE(mcl::Lock(stranger, "key").try_lock());
  options.timeout = 10h;
  ZLock second(client, "key", options);
  second.lock();
  EXPECT_GT(second.remaining(), 10h - 10ms);
  EXPECT_EQ(second.release(), mcl::Release::released);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

}  // namespace
}  // namespace reservation_test
