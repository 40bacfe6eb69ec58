// LockOptions::at_least, the minimum lock time. A release before its end keeps the key locked until
// then.
#include <gtest/gtest.h>

#include <cstdlib>

#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace at_least_test {
namespace {

class AtLeast : public testing::Test {
 protected:
  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
};

TEST_F(AtLeast, IsWaivedForWorkThatWasNotBegun) {
  mcl::Lock lock(client, "key", {.at_least = 30s});
  lock.waive_at_least();  // no effect, as nothing is held
  lock.lock();
  lock.waive_at_least();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(server.has_lost("memcachedlock:key"));
  mcl::LockSet set(client, {"a", "b"}, {.at_least = 30s});
  set.lock();
  set.waive_at_least();
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_TRUE(server.has_lost("memcachedlock:a") && server.has_lost("memcachedlock:b"));
}

TEST_F(AtLeast, TheLockObjectsEndKeepsItToo) {
  EXPECT_TRUE(mcl::Lock(client, "key", {.at_least = 30s}).try_lock());
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
}

TEST_F(AtLeast, KeepsOutItsOwnOwnerToo) {
  mcl::RLock lock(client, "key", {.at_least = 30s});
  lock.lock();
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_FALSE(lock.try_lock());
}

TEST_F(AtLeast, OutlastsTheExitOfItsProcess) {
  EXPECT_TRUE(ended_well(in_child([&]() -> bool {
    mcl::Lock lock(client, "key", {.at_least = 30s});
    lock.lock();
    lock.unlock();
    std::exit(0);
  })));
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
}

TEST_F(AtLeast, ItIsNoOthersReservation) {
  mcl::Lock kept(client, "key", {.slots = 2, .at_least = 30s});
  kept.lock();
  EXPECT_EQ(kept.release(), mcl::Release::released);
  mcl::RLock named(client, "key", {.owner = mcl::OwnerId::named("owner"), .slots = 2});
  EXPECT_TRUE(named.try_lock());
  EXPECT_FALSE(mcl::Lock(client, "key", {.slots = 2}).try_lock());
}

TEST_F(AtLeast, SetsKeepTheirKeys) {
  mcl::LockSet set(client, {"a", "b"}, {.at_least = 30s});
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_FALSE(set.try_lock());
  EXPECT_FALSE(mcl::Lock(client, "b").try_lock());
}

// The minimum lock time may be as long as the lease, for a single key and for a set.
TEST_F(AtLeast, MayBeTheWholeLease) {
  const mcl::LockOptions options{.timeout = 40s, .at_least = 40s};
  mcl::Lock lock(client, "lock", options);
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_FALSE(mcl::Lock(client, "lock").try_lock());
  mcl::LockSet set(client, {"a", "b", "c"}, options);
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
  for (const char* key : {"a", "b", "c"}) EXPECT_FALSE(mcl::Lock(client, key).try_lock()) << key;
}

TEST_F(AtLeast, BadOptionsAreRefused) {
  EXPECT_THROW((void)mcl::Lock(client, "key", {.at_least = -1ms}), mcl::InvalidOption);
  EXPECT_THROW((void)mcl::Lock(client, "key", {.timeout = 1s, .at_least = 720h}),
               mcl::InvalidOption);
  EXPECT_THROW((void)mcl::RLock(client, "key", {.owner = mcl::OwnerId::named("a"), .at_least = 1s}),
               mcl::InvalidOption);
}

}  // namespace
}  // namespace at_least_test
