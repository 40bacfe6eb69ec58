// Rules of the protocol that matter only in a race which the random workload hardly ever meets.
// Each scenario fails if its rule is removed.
#include <string>
#include <system_error>
#include <utility>

#include "newcomer.hpp"
#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/hand_written.hpp"
#include "support/lock_types.hpp"
#include "three_servers.hpp"
#include "unexposed_lock.hpp"

namespace rules_test {
namespace {

using Rules = HandWritten<sim::Server>;

// Fault: the removal of an unconfirmed holder comes late, after its confirmation and a rewrite.
// Promise: the holder keeps the lock.
TEST_F(Rules, ALateRemovalMissesAConfirmedHolderAfterARewrite) {
  const std::string end = time_in(20);  // so near that a waiter puts the expiry off
  put("mcl2 " + end + " *" + entry("holder.1", end) + " =holder.1:" + end);
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
  EXPECT_FALSE(lock.try_lock_for(1s));
  ASSERT_NE(record().find(" +holder.1:"), std::string::npos) << "no rewrite: " << record();
  append(" !holder.1:0");
  EXPECT_FALSE(lock.try_lock());
}

// Fault: a silent waiter is granted the lock while its removal is on the way. Promise: it gets a
// grace of its own.
TEST_F(Rules, ASilentWaiterThatIsGrantedTheLockKeepsItsGrace) {
  const std::string end = time_in(3'600);
  put("mcl2 " + end + " *" + entry("first.1", end, "30000") + " *" +
      entry("silent.1", end, "30000"));
  sim::Time granted = sim::never;
  FaultProxy proxy(server.port());
  proxy.follow([&](const std::string& request) {
    const bool removes = request.starts_with("cas memcachedlock:key") ||
                         request.find(" !silent.1") != std::string::npos;
    if (removes && granted == sim::never) {
      append(" -first.1");
      granted = sim::now();
    }
    return "";
  });
  mcl::Lock lock(mcl::MemcachedClient(proxy.address()), "key");
  lock.lock();
  EXPECT_TRUE(sim::is_within(sim::now() - granted, 2s, 3s));
}

// Fault: the renewals of a waiter are not stored, so it is granted the lock after its END. Promise:
// it confirms before it relies on the grant, because any client may remove its entry.
TEST_F(Rules, AGrantAfterTheEndOfAWaitIsConfirmedFirst) {
  FaultProxy proxy(server.port());
  mcl::Lock first(mcl::MemcachedClient(server.address()), "key", {.renew = false});
  first.lock();
  bool holds = false;
  const sim::Process waiter([&] {
    // With a lease of 2 s to 30 s, the waiter would get a release hint and confirm early.
    UnexposedLock lock(mcl::MemcachedClient(proxy.address()), "key", {.timeout = 1'900ms});
    const std::lock_guard held(lock);
    holds = true;
    sim::sleep(1s);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  proxy.follow([](std::string& request) {
    if (request.starts_with("append ")) request.erase(0, request.find("gets "));
    return "";
  });
  sim::sleep(10s);
  ASSERT_EQ(record().find(" ="), std::string::npos) << record();
  proxy.follow(nullptr);
  EXPECT_EQ(first.release(), mcl::Release::released);
  sim::await([&] { return holds; });
  EXPECT_FALSE(first.try_lock());
}

// Fault: an acquire stalls at any step. Meanwhile the server restarts, and another thread learns
// its new NUMBER. Promise: no token has that NUMBER with the high CAS id from before.
TEST_F(Rules, ATokenIsFromOneStartOfTheServer) {
  const mcl::MemcachedClient client(server.address(), {.operation_timeout = 10s});
  const auto next_token = [&](const std::string& key) {
    mcl::Lock lock(client, key, {.restart_guard = mcl::RestartGuard::off});
    lock.lock();
    const mcl::FencingToken token = lock.fencing_token();
    (void)lock.release();
    return token;
  };
  for (int step = 1; step <= 100; ++step) {
    // Raises the CAS id.
    for (int write = 0; write < 100; ++write) server.ask("set filler 0 0 1\r\nx");
    mcl::FencingToken before;
    std::jthread stalled([&] {
      sim::stall_at_step(step, 3s);
      before = next_token("key");
    });
    sim::sleep(2s);
    server.restart();
    (void)next_token("other");
    stalled.join();
    EXPECT_GT(next_token("key"), before) << "step " << step;
  }
}

// Fault: a holder returns after a restart, but its entry arrives only after its lease. Another
// client has held the lock meanwhile, and has written no memo. Promise: the holder learns of its
// loss.
TEST_F(Rules, AReturnAfterTheLeaseDoesNotCount) {
  bool is_overtaken = false;
  FaultProxy proxy(server.port());
  mcl::Lock lock(mcl::MemcachedClient(proxy.address(), {.operation_timeout = 1min}), "key",
                 {.renew = false});
  lock.lock();
  proxy.follow([&, end = sim::now() + 30s](const std::string& request) {
    if (request.starts_with("add memcachedlock:key") && !std::exchange(is_overtaken, true)) {
      sim::sleep(end - sim::now());
      sim::Process([&] {
        mcl::Lock other(mcl::MemcachedClient(server.address()), "key",
                        {.restart_guard = mcl::RestartGuard::off});
        EXPECT_TRUE(other.try_lock());
      }).join();
    }
    return "";
  });
  server.restart();
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_TRUE(is_overtaken);
}

// Fault: the extension of a set stalls at any step, while another thread releases the set. Promise:
// the extension does not replace the reservation for `at_least` by a shorter lease.
TEST_F(Rules, AnExtensionThatAReleaseOvertakesKeepsTheMinimumLockTime) {
  const mcl::MemcachedClient client(server.address());
  for (int step = 1; step <= 40; ++step) {
    mcl::LockSet set(client, {"a", "b"}, {.timeout = 1s, .at_least = 10s});
    set.lock();
    const std::jthread stalled([&] {
      sim::stall_at_step(step, 100ms);
      try {
        (void)set.extend();
      } catch (const std::system_error&) {  // the set is not held
      }
    });
    sim::sleep(50ms);
    EXPECT_EQ(set.release(), mcl::Release::released);
    sim::sleep(9s);
    EXPECT_FALSE(mcl::Lock(client, "a").try_lock()) << "step " << step;
  }
}

using MajorityRules = ThreeServers;

// Fault: a holder acquires its missing replica at a server that has just started, and loses another
// one. Promise: the new replica does not count while leases from before that start may run.
TEST_F(MajorityRules, ARepairedReplicaDoesNotCountDuringTheRestartGuard) {
  const std::string key = key_at(servers[0]);
  mcl::MajorityLock lock(client, key, {.renew = true});
  servers[0].stop();
  lock.lock();
  servers[1].stop();
  sim::sleep(15s);
  servers[0].start();
  sim::sleep(10s);
  EXPECT_NE(servers[0].get("memcachedlock:" + key), "");
  EXPECT_TRUE(lock.owns_lock());
  sim::sleep(10s);
  EXPECT_FALSE(lock.owns_lock());
}

TEST_F(Rules, AShortenedEndLeavesAnUnconfirmedHolderItsGrace) {
  mcl::Lock first(mcl::MemcachedClient(server.address()), "key");
  first.lock();
  sim::Time until{};
  const sim::Process waiter([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address()), "key", {.renew = false});
    lock.lock();
    until = sim::now() + lock.lease().remaining();
    sim::this_process::pause(40s);
  });
  sim::sleep(1s + sim::between(500ms, 1s));
  const sim::Process other(
      [&] {
        mcl::Lock lock(mcl::MemcachedClient(server.address()), "key", {.renew = false});
        EXPECT_FALSE(lock.try_lock());
        sim::await([&] { return until != 0s; });
        EXPECT_FALSE(lock.try_lock());
        sim::sleep(until - sim::now() - 50ms);
        EXPECT_FALSE(newcomer_gets(server.address(), "key") && sim::now() < until) << "two holders";
      },
      {.wall = -5s});
  sim::sleep(sim::between(300ms, 900ms));
  first.unlock();
}

using ListRules = ThreeServers;

TEST_F(ListRules, ALongerLeaseFailsUnlessAllServersHaveRecordedIt) {
  EXPECT_TRUE(mcl::Lock(client, key_at(servers[0])).try_lock());
  EXPECT_TRUE(mcl::Lock(client, key_at(servers[1])).try_lock());
  sim::sleep(5s);
  servers[1].after_command = [&](std::string_view command, std::string_view) {
    if (command == "gets") sim::drop_packets(sim::anyone, &servers[1].host());
  };
  mcl::Lock lock(client, key_at(servers[0]), {.timeout = 300s});
  EXPECT_THROW(lock.lock(), mcl::Unavailable);
}

}  // namespace
}  // namespace rules_test
