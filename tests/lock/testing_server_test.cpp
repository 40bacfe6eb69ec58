// testing::Server: all locks work on it at once, and a test can make it fail.
#include <gtest/gtest.h>

#include <array>
#include <cstdlib>
#include <filesystem>
#include <optional>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace testing_server_test {
namespace {

class TestingServer : public testing::Test {
 protected:
  mcl::testing::Server server;
  const mcl::MemcachedClient client = patient_client(server.address());
  const mcl::LockOptions lasting{.timeout = 1h};
};

TEST_F(TestingServer, ServesEachKindOfLockInBothProtocols) {
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    const auto own = patient_client(server.address(), {.protocol = protocol});
    mcl::RLock rlock(own, "a", lasting);
    mcl::LockSet set(own, {"b", "c"}, lasting);
    mcl::ZLock<std::bad_cast> zlock(own, "d", {.timeout = 1h});
    const std::scoped_lock all(rlock, set, zlock);
    for (const char* const key : {"a", "b", "c", "d"})
      EXPECT_FALSE(mcl::Lock(client, key).try_lock()) << key;
    EXPECT_TRUE(set.extend());
  }
}

TEST_F(TestingServer, LetsThreadsOfSeveralClientsTakeTurns) {
  std::atomic<int> inside{0};
  std::vector<std::jthread> threads;
  for (int number = 0; number < 4; ++number) {
    threads.emplace_back([&] {
      mcl::Lock lock(patient_client(server.address()), "key", lasting);
      for (int round = 0; round < 20; ++round) {
        const std::lock_guard held(lock);
        EXPECT_EQ(++inside, 1);
        std::this_thread::yield();
        --inside;
      }
    });
  }
}

TEST_F(TestingServer, HasAGuardOnlyAfterARestart) {
  const mcl::LockOptions strict{.timeout = 1h, .restart_guard = mcl::RestartGuard::strict};
  EXPECT_TRUE(mcl::Lock(client, "key", strict).try_lock());
  server.restart();
  EXPECT_FALSE(until_answered([&] { return mcl::Lock(client, "other").try_lock(); }));
  EXPECT_FALSE(mcl::Lock(patient_client(server.address()), "other", strict).try_lock());
}

TEST_F(TestingServer, TakesALockAway) {
  mcl::Lock lock(client, "key", {.timeout = 1h, .scope = "shop"});
  lock.lock();
  EXPECT_FALSE(server.take_away("key"));
  EXPECT_TRUE(server.take_away("key", "shop"));
  EXPECT_FALSE(server.take_away("key", "shop"));
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_THROW(server.take_away(""), mcl::InvalidKey);
}

TEST_F(TestingServer, ThreeOfThemKeepAMajority) {
  std::array<mcl::testing::Server, 3> all;
  const auto three =
      patient_client(all[0].address() + "," + all[1].address() + "," + all[2].address());
  mcl::MajorityLock lock(three, "key", {.timeout = 1h});
  ASSERT_TRUE(lock.try_lock());
  for (auto& one : all) one.take_away("key");
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  all[0].stop();
  EXPECT_TRUE(lock.try_lock());
}

TEST_F(TestingServer, RefusesWhenStopped) {
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
  server.stop();
  server.pause();
  server.resume();
  EXPECT_FALSE(server.take_away("key"));
  EXPECT_THROW((void)mcl::Lock(client, "key").try_lock(), mcl::Unavailable);
}

TEST_F(TestingServer, KeepsItsLocksDuringAPause) {
  mcl::Lock lock(client, "key", lasting);
  lock.lock();
  server.pause();
  const mcl::MemcachedClient hasty(server.address(), {.operation_timeout = 100ms});
  EXPECT_THROW((void)mcl::inspect(hasty, "key"), mcl::Unavailable);
  server.resume();
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_F(TestingServer, ServesTheNextCallOfAZLockAfterAPause) {
  const auto is_locked = mcl::with_zlock<std::range_error>(
      mcl::MemcachedClient(server.address(), {.operation_timeout = 2s}), "key",
      [](const mcl::Lease& lease) { return lease.remaining() > 0ms; });
  for (const auto go_on : {&mcl::testing::Server::resume, &mcl::testing::Server::restart}) {
    server.pause();
    EXPECT_FALSE(is_locked());
    (server.*go_on)();
    EXPECT_TRUE(is_locked());
  }
}

TEST_F(TestingServer, OutlivesAChildAndLeavesNoFile) {
  std::optional<mcl::testing::Server> own(std::in_place);
  const std::filesystem::path socket = own->address();
  EXPECT_TRUE(ended_well(in_child([&] {
    EXPECT_THROW(own->stop(), std::system_error);
    EXPECT_THROW(own->take_away("key"), std::system_error);
    own.reset();
    return mcl::Lock(patient_client(socket.string()), "key").try_lock() && !HasFailure();
  })));
  own.reset();
  EXPECT_FALSE(exists(socket.parent_path()));
}

TEST_F(TestingServer, GivesHigherTokensThanTheServersOfEarlierTests) {
  mcl::FencingToken highest;
  for (int test = 0; test < 50; ++test) {
    mcl::testing::Server own;
    if (test % 5 == 0) own.restart();
    mcl::Lock lock(patient_client(own.address(), {.restart_window = 0s}), "key", lasting);
    const std::lock_guard held(lock);
    ASSERT_GT(lock.fencing_token(), highest) << test;
    highest = lock.fencing_token();
  }
}

}  // namespace
}  // namespace testing_server_test
