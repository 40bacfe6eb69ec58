// A fail-closed lock refuses a server that has evicted items.
#include <memcachedlock/with_lockable.hpp>
#include <mutex>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "three_servers.hpp"

namespace evicting_server_test {
namespace {

void do_nothing() {}

class EvictingServer : public ThreeServers {
 protected:
  /// A running client sees an eviction at its next periodic reading of the server's statistics.
  static void evict(sim::Server& server) {
    server.count_eviction();
    sim::sleep(21s);
  }

  const std::string key = key_at(servers[0]);
};

TEST_F(EvictingServer, IsRefusedAndKeepsNoEntry) {
  evict(servers[0]);
  const std::string error = message_of<mcl::ServerError>(mcl::with_lock(client, key, do_nothing));
  for (const char* const part :
       {"has evicted items", "-M", "ClientOptions::best_effort", "MEMCACHEDLOCK_BEST_EFFORT=on"})
    EXPECT_TRUE(contains(error, part));
  sim::sleep(100ms);
  EXPECT_FALSE(mcl::inspect(client, key));
  EXPECT_TRUE(mcl::Lock(client, key_at(servers[1])).try_lock());
}

TEST_F(EvictingServer, LetsAHolderRenewReenterAndReleaseButRefusesAWaiter) {
  const auto holder = mcl::with_rlock(client, key, [&] {
    evict(servers[0]);
    sim::Process([&] {
      const auto waiter = mcl::with_lock(new_client(), key, do_nothing);
      EXPECT_THROW(waiter(), mcl::ServerError);
    }).join();
    sim::sleep(2min);
    mcl::with_rlock(client, key, do_nothing)();
  });
  EXPECT_NO_THROW(holder());
}

TEST_F(EvictingServer, ServesFailOpenLocksButNoFailClosedHoldInside) {
  evict(servers[0]);
  mcl::RLock fail_open(client, key, {.on_unavailable = mcl::OnUnavailable::proceed});
  fail_open.lock();
  EXPECT_EQ(fail_open.release(), mcl::Release::released);
  mcl::with_zlock<Conflict>(client, key, [&] {
    EXPECT_THROW(mcl::with_rlock(client, key, do_nothing)(), mcl::ServerError);
  })();
  EXPECT_EQ(recorder->count(mcl::EventKind::proceeded_unlocked), 0);
}

TEST_F(EvictingServer, ServesBestEffortClients) {
  evict(servers[0]);
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(list, {.best_effort = true}), key).try_lock());
}

TEST_F(EvictingServer, IsUsedAgainAfterARestart) {
  evict(servers[0]);
  const auto call = mcl::with_lock(client, key, do_nothing);
  EXPECT_THROW(call(), mcl::ServerError);
  servers[0].restart();
  EXPECT_NO_THROW(call());
}

TEST_F(EvictingServer, IsRefusedDuringTheRestartGuard) {
  evict(servers[0]);
  servers[0].ask("flush_all");
  mcl::Lock lock(client, key);
  EXPECT_THROW((void)lock.try_lock(), mcl::ServerError);
  EXPECT_THROW((void)lock.try_lock(), mcl::ServerError);
  servers[0].restart();
  sim::sleep(3s);
  EXPECT_NO_THROW(lock.lock());
}

TEST_F(EvictingServer, IsRefusedOnEitherSideOfAServerListChange) {
  for (const bool is_next_evicting : {false, true}) {
    sim::Server current;
    sim::Server next;
    const mcl::MemcachedClient own(current.address());
    const auto call = mcl::with_lock(own, "key", do_nothing);
    call();
    (void)mcl::move_servers(own, next.address(), {.part = mcl::MoveOptions::Part::begin});
    evict(is_next_evicting ? next : current);
    EXPECT_TRUE(contains(message_of<mcl::ServerError>(call), "has evicted items"));
  }
}

TEST_F(EvictingServer, DegradesTheQuorumWithAWarning) {
  mcl::MajorityLock lock(new_client(), key);
  const std::lock_guard held(lock);
  evict(servers[2]);
  sim::sleep(20s);
  EXPECT_TRUE(contains(sim::standard_error(), "cannot survive another failure"));
  EXPECT_TRUE(contains(sim::standard_error(), servers[2].address() + " has evicted items"));
}

TEST_F(EvictingServer, DoesNotCountTowardAQuorum) {
  const auto call = mcl::with_lock(client, key, do_nothing, {.majority = true});
  evict(servers[0]);
  EXPECT_NO_THROW(call());
  evict(servers[1]);
  EXPECT_TRUE(contains(message_of<mcl::ServerError>(call), "has evicted items"));
}

TEST_F(EvictingServer, LeavesAMajorityLockBlockedByTheRestartGuardOfAnother) {
  evict(servers[0]);
  servers[1].restart();
  mcl::MajorityLock lock(client, key);
  const auto the_lock = [&](const std::string&) -> mcl::MajorityLock& { return lock; };
  const std::string error =
      message_of<mcl::RestartGuardTimeout>(mcl::with_lockable(the_lock, key, do_nothing, 2s));
  EXPECT_TRUE(contains(error, servers[1].address()));
}

}  // namespace
}  // namespace evicting_server_test
