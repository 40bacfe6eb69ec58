// What a caller learns about a lock that it has not acquired.
#include <array>
#include <map>
#include <mutex>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "support/message_of.hpp"

namespace not_held_test {
namespace {

struct Conflict {};
using Tokens = std::map<std::string, mcl::FencingToken>;
constexpr auto not_held = mcl::FencingToken::not_held();

class NotHeld : public testing::Test {
 protected:
  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(NotHeld, IsTheTokenOfAReleasedLock) {
  mcl::Lock lock(client, "key");
  EXPECT_EQ(lock.fencing_token(), not_held);
  lock.lock();
  const mcl::Lease earlier = lock.lease();
  lock.unlock();
  EXPECT_EQ(lock.fencing_token(), not_held);
  EXPECT_EQ(lock.lease().fencing_tokens(), (Tokens{{"key", not_held}}));
  EXPECT_EQ(lock.lease().key_space(), "");
  EXPECT_FALSE(lock.lost().stop_possible());
  EXPECT_TRUE(earlier.fencing_token());
}

TEST_F(NotHeld, IsTheTokenOfASetThatTimedOut) {
  mcl::Lock holder(client, "b");
  holder.lock();
  mcl::LockSet set(client, {"a", "b"});
  EXPECT_FALSE(set.try_lock_for(1s));
  EXPECT_EQ(set.fencing_token("a"), not_held);
  EXPECT_EQ(set.lease().fencing_tokens(), (Tokens{{"a", not_held}, {"b", not_held}}));
}

TEST_F(NotHeld, IsTheTokenOfAWorkerThatDoesNotLead) {
  mcl::Lock holder(client, "leader");
  holder.lock();
  const mcl::LockedWorker worker(client, "leader", [](const std::stop_token& stop) {
    sim::await([&] { return stop.stop_requested(); });
  });
  EXPECT_EQ(worker.fencing_token(), not_held);
  holder.unlock();
  sim::await([&] { return worker.is_leader(); });
  EXPECT_TRUE(worker.fencing_token());
}

TEST_F(NotHeld, IsNotTheTokenOfACallThatFailsOpen) {
  server.stop();
  mcl::with_zlock<Conflict>(client, "key", [](const mcl::Lease& lease) {
    EXPECT_EQ(lease.fencing_token(), mcl::FencingToken{});
    EXPECT_EQ(lease.fencing_tokens(), Tokens{});
    EXPECT_EQ(lease.key_space(), "");
  })();
}

TEST_F(NotHeld, DuringTheRestartGuardIsAnErrorOnlyForTryCall) {
  server.restart();
  const auto job = mcl::with_lock(client, "key", [] {});
  EXPECT_THROW((void)job.try_call(), mcl::RestartGuardTimeout);
  mcl::Lock lock(client, "key");
  EXPECT_FALSE(lock.try_lock());
  const std::lock_guard held(lock);
  EXPECT_FALSE(job.try_call());
}

class TryCallAsTheGuardEnds : public testing::Test {
 protected:
  TryCallAsTheGuardEnds() {
    for (const sim::Server& server : servers) server.host().lag = 50ms;
  }

  static void poll_until_it_runs(const auto& job) {
    for (bool has_run = false; !has_run; sim::sleep(sim::between(1ms, 200ms))) {
      try {
        ASSERT_TRUE(job.try_call());
        has_run = true;
      } catch (const mcl::RestartGuardTimeout&) {  // Poll again.
      }
    }
  }

  std::array<sim::Server, 3> servers;
  const mcl::MemcachedClient client{servers[0].address() + ',' + servers[1].address() + ',' +
                                    servers[2].address()};
};

TEST_F(TryCallAsTheGuardEnds, DoesNotSkipAFreeSet) {
  const std::vector<std::string> keys{"a", "b", "c", "d", "e", "f", "g", "h"};
  const auto job = mcl::with_lock(client, keys, [] {});
  for (int restart = 0; restart < 12; ++restart) {
    job();
    servers.at(sim::below(servers.size())).restart();
    poll_until_it_runs(job);
  }
}

TEST_F(TryCallAsTheGuardEnds, DoesNotSkipAFreeMajorityLock) {
  const auto job = mcl::with_lock(client, "key", [] {}, {.majority = true});
  for (int restart = 0; restart < 12; ++restart) {
    job();
    sim::sleep(40s);
    const std::size_t survivor = sim::below(servers.size());
    for (sim::Server& server : servers) {
      if (&server != &servers.at(survivor)) server.restart();
    }
    poll_until_it_runs(job);
  }
}

TEST_F(TryCallAsTheGuardEnds, SkipsAHeldMajorityLockBesideOneGuardedServer) {
  mcl::Lock holder(client, "key", {.majority = true});
  holder.lock();
  for (sim::Server& server : servers) {
    sim::sleep(40s);
    server.restart();
    sim::sleep(5s);
    EXPECT_FALSE(mcl::with_lock(client, "key", [] {}, {.majority = true}).try_call());
  }
}

TEST(DifferentServerLists, AreReportedWithoutAScopeAfterTheirCommand) {
  const std::array<sim::Server, 2> servers;
  mcl::with_lock(mcl::MemcachedClient(servers[0].address()), "key", [] {})();
  mcl::Lock lock(mcl::MemcachedClient(servers[0].address() + ',' + servers[1].address()), "key",
                 {.scope = "payout"});
  EXPECT_FALSE(message_of<mcl::ServersDiffer>([&] { lock.lock(); }).contains("payout"));
}

}  // namespace
}  // namespace not_held_test
