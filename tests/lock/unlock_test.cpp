// unlock() does not wait for an answer. These tests end a real process right after it.
#include <gtest/gtest.h>

#include <cstdlib>
#include <regex>
#include <string>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/patient_client.hpp"
#include "support/queued.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace unlock_test {
namespace {

class Unlock : public testing::Test {
 protected:
  /// Starts a process that waits for the key without notifying the holder.
  pid_t waits_unnoticed() {
    return in_child([&] {
      const auto own = patient_client(server.address(), {.notify = false});
      mcl::Lock lock(own, "key");
      lock.lock();
      return lock.release() == mcl::Release::released;
    });
  }

  LocalServer server;
  FaultProxy proxy{server.port()};
  const mcl::MemcachedClient client = patient_client(proxy.address());
  const mcl::LockOptions long_lease{.timeout = 1h};
};

// Promise: a process that is forked for one job may end by _exit().
TEST_F(Unlock, TheFirstOfAForkedChildWaits) {
  warm_up(client);
  proxy.heal();
  EXPECT_TRUE(ended_well(in_child([&] {
    lock_once(mcl::Lock(client, "key"));
    return true;
  })));
  const std::regex without_noreply("cas memcachedlock:key 0 2592001 0 [0-9]+\r\n");
  EXPECT_TRUE(std::regex_search(proxy.requests(), without_noreply)) << proxy.requests();
}

/// The parameter ends a process right after unlock(), while a client waits of which it does not
/// know.
class UnlockLast : public Unlock, public testing::WithParamInterface<void (*)(int)> {};

// Promise: the waiter gets the lock. At exit() the library completes the removal. A process that
// calls _Exit() has released nothing before, so unlock() waits for the answer.
TEST_P(UnlockLast, OthersGetTheLock) {
  const bool is_orderly = GetParam() == static_cast<void (*)(int)>(std::exit);
  const pid_t holder = in_child([&] {
    if (is_orderly) warm_up(client);
    mcl::Lock lock(client, "key", long_lease);
    lock.lock();
    if (!eventually([&] { return queued(server) == 1; })) return false;
    lock.unlock();
    GetParam()(0);
    return false;
  });
  ASSERT_TRUE(eventually([&] { return !server.get("memcachedlock:key").empty(); }));
  EXPECT_TRUE(ended_well(waits_unnoticed()));
  EXPECT_TRUE(ended_well(holder));
}

// Fault: a process exits right after it has unlocked many keys at a distant server, and the last
// removal is refused. Promise: that key is free.
TEST_F(Unlock, OfManyKeysIsCheckedAtExit) {
  Signal is_held;
  Signal is_distant;
  std::vector<std::string> keys;
  for (int i = 0; i < 100; ++i) keys.push_back("k" + std::to_string(i));
  keys.emplace_back("key");
  const pid_t holder = in_child([&]() -> bool {
    warm_up(client);
    mcl::LockSet set(client, keys, long_lease);
    set.lock();
    server.ask("append memcachedlock:key 0 0 0\r\n");  // changes the CAS id
    is_held.send();
    is_distant.wait();
    set.unlock();
    std::exit(0);
  });
  is_held.wait();
  proxy.arm({.fault = FaultProxy::Fault::delay_reply, .pause = 20ms});
  is_distant.send();
  EXPECT_TRUE(ended_well(holder));
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

// Fault: a lock is destroyed after the threads of the library have been stopped. Promise: the
// waiter gets the lock.
TEST_F(Unlock, InStaticStorageLeavesNothing) {
  const pid_t holder = in_child([&] {
    static mcl::Lock lock(client, "key", long_lease);
    warm_up(client);
    lock.lock();
    if (!eventually([&] { return queued(server) == 1; })) return false;
    std::exit(0);
  });
  ASSERT_TRUE(eventually([&] { return !server.get("memcachedlock:key").empty(); }));
  EXPECT_TRUE(ended_well(waits_unnoticed()));
  EXPECT_TRUE(ended_well(holder));
}

INSTANTIATE_TEST_SUITE_P(, UnlockLast, testing::Values(&std::exit, &std::_Exit),
                         [](const auto& way) { return way.index == 0 ? "ByExit" : "AtOnce"; });

}  // namespace
}  // namespace unlock_test
