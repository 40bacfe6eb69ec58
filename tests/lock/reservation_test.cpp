// Real threads of one owner that take up the reservation of a ZLock.
#include <gtest/gtest.h>

#include <chrono>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace reservation_test {
namespace {

using ZLock = mcl::ZLock<Conflict>;

class Reservation : public testing::Test {
 protected:
  static mcl::ZLockOptions of(const mcl::OwnerId& owner) {
    mcl::ZLockOptions options;
    options.timeout = 1h;
    options.owner = owner;
    options.on_unavailable = mcl::OnUnavailable::fail;
    return options;
  }
  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
};

// Fault: two threads of one owner take up its reservations, and leave, at any moment. Promise: each
// holds the lock until it releases it. When both have left, the key is free.
TEST_F(Reservation, LeavesNothingWhereManyThreadsComeBack) {
  for (const bool is_named : {false, true}) {
    const auto options = of(is_named ? mcl::OwnerId::named("team") : mcl::OwnerId::unique());
    for (int round = 0; round < 100; ++round) {
      const std::string key = (is_named ? "named" : "unique") + std::to_string(round);
      {
        std::jthread threads[2];
        for (std::jthread& thread : threads) {
          thread = std::jthread([&] {
            ZLock lock(client, key, options);
            lock.lock();
            lock.reserve();
            lock.lock();
            EXPECT_TRUE(lock.owns_lock());
          });
        }
      }
      EXPECT_TRUE(server.has_lost("memcachedlock:" + key));
    }
  }
}

}  // namespace
}  // namespace reservation_test
