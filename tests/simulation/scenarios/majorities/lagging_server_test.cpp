// Majority locks while one of their servers is slow, hung or rejects connections.
#include <deque>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/key_at.hpp"
#include "support/lock_once.hpp"
#include "support/message_of.hpp"

namespace lagging_server_test {
namespace {

using Client = mcl::MemcachedClient;

struct QuorumWarnings final : mcl::Observer {
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::lost) loss_detail = event.detail;
  }
  void on_warning(mcl::WarningKind kind, std::string_view text) override {
    if (kind == mcl::WarningKind::degraded_quorum) texts.emplace_back(text);
  }
  std::vector<std::string> texts;
  std::string loss_detail;
};

/// The list has five servers. The parameter is the rank that the sick one has for "key".
class LaggingServer : public testing::TestWithParam<std::size_t> {
 protected:
  LaggingServer() {
    lock_once(mcl::MajorityLock(client, "first"));
    sim::sleep(40s);  // The first polls start the restart guards of the other servers.
  }

  [[nodiscard]] Client new_client() const {
    std::string list;
    for (const sim::Server& server : servers) list += server.address() + ",";
    return Client(list, {.observer = warnings});
  }
  [[nodiscard]] sim::Server& at_rank(std::size_t rank) {
    const auto* const home =
        std::ranges::find(servers, client.server_of("key").to_string(), &sim::Server::address);
    return servers.at((static_cast<std::size_t>(home - servers.data()) + rank) % servers.size());
  }
  [[nodiscard]] static std::size_t other_rank(std::size_t offset) {
    return (GetParam() + offset) % 3;
  }
  [[nodiscard]] static std::string item(std::size_t rank) {
    return std::array{"memcachedlock:key", "memcachedlock:^1^key", "memcachedlock:^2^key"}.at(rank);
  }
  [[nodiscard]] bool is_locked_at(std::size_t rank) {
    return !at_rank(rank).get(item(rank)).empty();
  }
  void block(std::size_t rank) {
    const std::string record = "mcl2 0 +other.1:x:3600000:0:0:1:-:-@elsewhere:1:1!";
    at_rank(rank).ask("set " + item(rank) + " 0 0 " + std::to_string(record.size()) + "\r\n" +
                      record);
  }
  void unblock(std::size_t rank) { at_rank(rank).ask("delete " + item(rank)); }
  /// Returns when the client's polls have measured the latency.
  void slow_down(sim::Time lag) {
    sick.host().lag = lag;
    sim::sleep(17s);
  }
  /// Acquires the lock at the sick server and one other.
  void lock_at_two_servers(mcl::MajorityLock& lock) {
    set_reachable(at_rank(other_rank(1)), false);
    lock.lock();
    set_reachable(at_rank(other_rank(1)), true);
  }
  static void set_reachable(sim::Server& server, bool is_reachable) {
    server.lets_pass = [is_reachable](const sim::Host&) { return is_reachable; };
  }
  /// Returns just after the sick server has recovered, while its circuit breaker is still open.
  void reject_connections_briefly() {
    set_reachable(sick, false);
    mcl::MajorityLock neighbor(client, neighbor_key(), {.renew = true});
    neighbor.lock();
    sim::sleep(2s);
    set_reachable(sick, true);
  }
  /// Returns another key with the same servers as "key".
  [[nodiscard]] std::string neighbor_key() const {
    return key_at(client, client.server_of("key").to_string());
  }
  [[nodiscard]] bool uses_first_two_servers() {
    mcl::MajorityLock lock(client, "key");
    lock.lock();
    const bool result = is_locked_at(0) && is_locked_at(1);
    EXPECT_EQ(lock.release(), mcl::Release::released);
    return result;
  }

  std::array<sim::Server, 5> servers;
  const std::shared_ptr<QuorumWarnings> warnings = std::make_shared<QuorumWarnings>();
  const Client client = new_client();
  sim::Server& sick = at_rank(GetParam());
};

TEST_P(LaggingServer, DelaysNoKindOfLock) {
  slow_down(100ms);
  for (const mcl::Mode mode : {mcl::Mode::exclusive, mcl::Mode::shared}) {
    mcl::LockSet set(client, {"a", "b", "c", "key"},
                     {.renew = true, .mode = mode, .majority = true});
    const sim::Time began = sim::now();
    EXPECT_TRUE(set.try_lock());
    EXPECT_TRUE(set.extend());
    EXPECT_EQ(set.release(), mcl::Release::released);
    EXPECT_TRUE(event_loop::acquire(set).get());
    EXPECT_EQ(event_loop::release(set).get(), mcl::Release::released);
    EXPECT_LT(sim::now() - began, 50ms);
  }
}

TEST_P(LaggingServer, IsUsedAgainSoonAfterItHasRecovered) {
  slow_down(50ms);
  sick.host().lag = {};
  EXPECT_EQ(uses_first_two_servers(), GetParam() == 2);
  sim::sleep(600ms);
  EXPECT_TRUE(uses_first_two_servers());
}

TEST_P(LaggingServer, IsLeftOutDuringAndJustAfterAStall) {
  sick.pause(500ms);
  const std::jthread stalled([&] { (void)uses_first_two_servers(); });
  sim::sleep(20ms);
  EXPECT_LT(sim::time_of([&] { lock_once(mcl::MajorityLock(client, neighbor_key())); }), 10ms);
  sim::sleep(4s);
  EXPECT_EQ(uses_first_two_servers(), GetParam() == 2);
  sim::sleep(2s);
  EXPECT_TRUE(uses_first_two_servers());
}

TEST_P(LaggingServer, IsUsedByTheSameTryLockIfAnotherFails) {
  for (const std::size_t offset : {1U, 2U}) {
    slow_down(100ms);
    sim::Server& other = at_rank(other_rank(offset));
    set_reachable(other, false);
    mcl::MajorityLock lock(client, "key");
    EXPECT_TRUE(lock.try_lock());
    set_reachable(other, true);
  }
}

TEST_P(LaggingServer, IsUsedIfTheThirdServerHasAStrandedEntry) {
  slow_down(20ms);
  block(2);
  mcl::MajorityLock lock(client, "key");
  ASSERT_TRUE(lock.try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(lock.try_lock_for(5s)); }), 1s);
}

TEST_P(LaggingServer, IsAwaitedOnlyInTheCommonOrder) {
  slow_down(30ms);
  const std::size_t failed = GetParam() == 2 ? 1 : 2;
  at_rank(failed).stop();
  block(GetParam());
  const std::jthread waiter([&] { lock_once(mcl::MajorityLock(client, "key")); });
  sim::sleep(300ms);
  EXPECT_TRUE(contains(sick.get(item(GetParam())), "@p0:"));
  EXPECT_TRUE(GetParam() > 0 || !is_locked_at(1));
  unblock(GetParam());
}

TEST_P(LaggingServer, IsNotLeftOutOfLaterRounds) {
  slow_down(20ms);
  block(0);
  block(2);
  const std::jthread waiter([&] { lock_once(mcl::MajorityLock(client, "key")); });
  sim::sleep(900ms);
  EXPECT_TRUE(contains(at_rank(0).get(item(0)), "@p0:"));
  EXPECT_FALSE(is_locked_at(1));
  unblock(0);
  unblock(2);
}

TEST_P(LaggingServer, IsNotLeftOutDuringTheRestartGuardOfAnother) {
  at_rank(other_rank(2)).restart();
  slow_down(30ms);
  block(GetParam());
  const long writes = at_rank(other_rank(1)).counted({"cmd_set"});
  EXPECT_FALSE(mcl::MajorityLock(client, "key").try_lock());
  EXPECT_EQ(at_rank(other_rank(1)).counted({"cmd_set"}) > writes, GetParam() == 2);
}

TEST_P(LaggingServer, NeitherDelaysAWaiterNorShortensItsLease) {
  slow_down(400ms);
  const std::size_t awaited = GetParam() == 2 ? 1 : 2;
  for (const sim::Time wait : {150ms, awaited == 1 ? 2000ms : 250ms}) {
    block(awaited);
    std::jthread waiter([&] {
      mcl::MajorityLock lock(client, "key", {.timeout = 5s, .renew = false});
      lock.lock();
      EXPECT_GT(lock.remaining(), 4940ms);
      EXPECT_FALSE(is_locked_at(GetParam()));
      (void)lock.release();
    });
    sim::sleep(wait);
    unblock(awaited);
  }
}

TEST_P(LaggingServer, IsReleasedLast) {
  mcl::MajorityLock lock(client, "key", {.renew = true});
  lock.lock();
  slow_down(400ms);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(lock.extend()); }), 400ms, 1300ms));
  const std::jthread next([&] {
    sim::sleep(5ms);
    EXPECT_TRUE(mcl::MajorityLock(client, "key").try_lock());
  });
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_FALSE(is_locked_at(GetParam()));
}

TEST_P(LaggingServer, IsReleasedLastEvenIfItIsPartOfTheQuorum) {
  mcl::MajorityLock lock(client, "key", {.renew = false});
  lock_at_two_servers(lock);
  slow_down(100ms);
  const std::jthread next([&] {
    sim::sleep(5ms);
    EXPECT_FALSE(is_locked_at(other_rank(2)));
  });
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_P(LaggingServer, IsNotSkippedIfItIsPartOfTheQuorum) {
  mcl::MajorityLock lock(client, "key", {.renew = false});
  lock_at_two_servers(lock);
  sim::sleep(17s);
  reject_connections_briefly();
  EXPECT_TRUE(lock.extend());
}

TEST_P(LaggingServer, IsNotSkippedIfAnotherServerFails) {
  mcl::MajorityLock lock(client, "key", {.renew = true});
  lock.lock();
  sim::sleep(1s);
  reject_connections_briefly();
  set_reachable(at_rank(other_rank(1)), false);
  EXPECT_TRUE(lock.extend());

  set_reachable(at_rank(other_rank(1)), true);
  sim::sleep(17s);
  reject_connections_briefly();
  set_reachable(at_rank(other_rank(1)), false);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_P(LaggingServer, IsSkippedByASetWhoseOtherKeyDoesNotUseIt) {
  sim::Server& next_server = at_rank(GetParam() + 1);
  next_server.host().lag = 8ms;  // Batches of one rank are then sent in parallel.
  const std::string other_key = key_at(client, next_server.address());
  mcl::LockSet set(client, {"key", other_key}, {.renew = true, .majority = true});
  set.lock();
  sim::sleep(1s);

  int attempts = 0;
  sick.lets_pass = [&](const sim::Host&) { return ++attempts == 0; };
  for (int extension = 0; extension < 200; ++extension) EXPECT_TRUE(set.extend());
  EXPECT_LT(attempts, 300);  // The probes account for up to 200.
  sick.stop();
}

TEST_P(LaggingServer, DelaysTheAcquireOfARenewedLockByOneRoundTrip) {
  lock_once(mcl::MajorityLock(client, "key", {.renew = true}));
  sick.host().lag = 400ms;
  mcl::MajorityLock lock(client, "key", {.timeout = 10s, .renew = true});
  EXPECT_LT(sim::time_of([&] { lock.lock(); }), 450ms);
}

TEST_P(LaggingServer, DoesNotLoseAShortRenewedLeaseThatNeedsIt) {
  lock_once(mcl::MajorityLock(client, "key", {.renew = true}));
  at_rank(GetParam() == 2 ? 1 : 2).stop();
  sick.host().lag = 250ms;
  sim::sleep(sim::between(200ms, 1s));
  mcl::MajorityLock lock(client, "key", {.timeout = 3s, .renew = true});
  lock.lock();
  sim::sleep(7s);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_P(LaggingServer, ShortensALeaseWithoutRenewalOnlyAsTheFirstServer) {
  lock_once(mcl::MajorityLock(client, "key", {.renew = false}));
  sick.pause(400ms);
  mcl::MajorityLock lock(client, "key", {.timeout = 10s, .renew = false});
  lock.lock();
  EXPECT_GT(lock.remaining(), GetParam() == 0 ? 9500ms : 9900ms);
}

TEST_P(LaggingServer, LeavesOneWinnerAmongClientsThatDisagree) {
  slow_down(20ms);
  for (int round = 0; round < 30; ++round) {
    int winners = 0;
    const auto run_job = [&](const Client& own_client) {
      sim::sleep(sim::between(1ms, 200ms));
      mcl::MajorityLock lock(own_client, "key");
      winners += lock.try_lock() ? 1 : 0;
      sim::sleep(2s);
    };
    {
      const sim::Process first([&] { run_job(new_client()); });
      const sim::Process second([&] { run_job(new_client()); });
      run_job(client);
    }
    EXPECT_EQ(winners, 1);
  }
}

TEST_P(LaggingServer, ThatRejectsConnectionsIsNotTriedForEveryLock) {
  std::deque<mcl::MajorityLock> locks;
  const auto lock_more = [&] {
    for (int count = 0; count < 200; ++count)
      locks.emplace_back(client, std::to_string(locks.size()), mcl::LockOptions{.renew = true})
          .lock();
    sim::sleep(1s);
  };
  lock_more();
  int attempts = 0;
  sick.lets_pass = [&](const sim::Host&) { return ++attempts == 0; };
  lock_more();
  for (mcl::MajorityLock& lock : locks) {
    EXPECT_TRUE(lock.extend());
    EXPECT_EQ(lock.release(), mcl::Release::released);
  }
  // Each of about 25 probes opens six connections to diagnose its failure.
  EXPECT_LT(attempts, 200);
  sick.stop();
}

TEST_P(LaggingServer, ThatStallsRepeatedlyStillStoresTheThirdReplica) {
  const std::jthread stalling([&](const std::stop_token& stop) {
    for (; !stop.stop_requested(); sim::sleep(2300ms)) sick.pause(1600ms);
  });
  mcl::MajorityLock early(client, "key",
                          {.timeout = 8s, .renew = false, .mode = mcl::Mode::shared});
  mcl::MajorityLock late(client, "key", {.timeout = 8s, .renew = false, .mode = mcl::Mode::shared});
  early.lock();
  for (const sim::Time began = sim::now(); sim::now() < began + 60s; sim::sleep(300ms)) {
    EXPECT_TRUE(early.extend());
    if (sim::now() > began + 30s) {
      EXPECT_TRUE(late.owns_lock() ? late.extend() : late.try_lock());
    }
  }
  EXPECT_EQ(std::ranges::count(sick.get(item(GetParam())), '@'), 2);
}

TEST_P(LaggingServer, CausesAWarningOnlyIfItKeepsFailing) {
  for (int hiccup = 0; hiccup < 5; ++hiccup) {
    sick.pause(4s);
    sim::sleep(13s);
  }
  EXPECT_TRUE(warnings->texts.empty());
  sick.stop();
  sim::sleep(11s);
  ASSERT_EQ(warnings->texts.size(), 1U);
  EXPECT_TRUE(contains(warnings->texts[0], "majority locks that use " + sick.address()));
  EXPECT_FALSE(contains(warnings->texts[0], "memcachedlock: "));
  sim::sleep(70s);
  EXPECT_EQ(warnings->texts.size(), 2U);
}

TEST_P(LaggingServer, DoesNotHideAnOrdinaryLockOnTheSameKey) {
  slow_down(100ms);
  const sim::Process ordinary(
      [&] { mcl::with_lock(new_client(), "key", [] { sim::sleep(10s); })(); });
  sim::sleep(3s);
  const auto work = [](const mcl::Lease& lease) {
    const std::stop_token lost = lease.lost();
    sim::sleep(2s);
    EXPECT_TRUE(lost.stop_requested());
  };
  const auto call = mcl::with_lock(client, "key", work, {.renew = true, .majority = true});
  const std::string error =
      GetParam() == 0 ? message_of<mcl::LeaseLost>(call) : message_of<mcl::SlotsDiffer>(call);
  EXPECT_TRUE(contains(error, "must set the same LockOptions::majority"));
  EXPECT_EQ(warnings->loss_detail.ends_with("LockOptions::majority"), GetParam() == 0);
}

TEST_P(LaggingServer, IsNotSeenByNewClientsAmongEquallyDistantServers) {
  for (sim::Server& server : servers)
    server.host().lag = std::array{12ms, 30ms, 60ms}.at(GetParam());
  std::string order;
  std::vector<sim::Process> jobs;
  mcl::MajorityLock holder(client, "key", {.renew = true});
  sim::sleep(17s);
  holder.lock();
  for (const char name : {'1', '2', '3', '4'}) {
    jobs.emplace_back([&, name] {
      mcl::MajorityLock lock(new_client(), "key", {.renew = true});
      if (name == '1' || !lock.try_lock()) lock.lock();
      order += name;
    });
    sim::sleep(3s);
  }
  holder.unlock();
  jobs.clear();
  EXPECT_EQ(order, "1234");
}

TEST_P(LaggingServer, DoesNotHideWaitersFromInspect) {
  mcl::MajorityLock holder(client, "key", {.renew = true});
  holder.lock();
  const sim::Process waiter([&] {
    const Client own_client = new_client();
    lock_once(mcl::MajorityLock(own_client, "first"));
    sim::sleep(20s);
    lock_once(mcl::MajorityLock(own_client, "key"));
  });
  slow_down(100ms);
  sim::sleep(8s);
  EXPECT_EQ(mcl::inspect(client, "key").value().waiters.size(), 1U);
  holder.unlock();
}

TEST_P(LaggingServer, DoesNotMakeInspectShowTheHolderAsAWaiter) {
  slow_down(100ms);
  block(GetParam());
  mcl::MajorityLock holder(client, "key", {.renew = true});
  holder.lock();
  sim::sleep(3s);
  EXPECT_TRUE(mcl::inspect(client, "key").value().waiters.empty());
}

INSTANTIATE_TEST_SUITE_P(Rank, LaggingServer, testing::Values(0, 1, 2));

}  // namespace
}  // namespace lagging_server_test
