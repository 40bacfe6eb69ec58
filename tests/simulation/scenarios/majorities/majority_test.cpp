// MajorityLock while servers fail, hang and restart: three servers keep a key, and two suffice.
#include <unistd.h>

#include <array>
#include <barrier>
#include <latch>
#include <map>

#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace majority_test {
namespace {

constexpr auto lease = 30s;
constexpr auto restart_guard = 30'030ms;  // the lease, and 0.1 % for clocks that differ

/// Writes the record of a copy that another host holds for an hour.
void put_holder(const sim::Server& server, const std::string& item) {
  const std::string record = "mcl2 0 +other.1:x:3600000:0:0:1:-:-@elsewhere:1:1!";
  server.ask("set " + item + " 0 0 " + std::to_string(record.size()) + "\r\n" + record);
}

class Majority : public testing::Test {
 protected:
  /// A client that knows as little of the servers as that of a new process.
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(list, {.observer = recorder});
  }
  /// Returns the server that has this copy of the key, or null.
  [[nodiscard]] sim::Server* find_copy(int copy) {
    for (sim::Server& one : servers) {
      if (!one.get(items.at(static_cast<std::size_t>(copy))).empty()) return &one;
    }
    return nullptr;
  }
  [[nodiscard]] sim::Server& server(int copy) {
    sim::Server* const found = find_copy(copy);
    if (found == nullptr) throw std::runtime_error("no server has the copy");
    return *found;
  }
  /// Waits until the holder has the key at all three servers.
  void await_all_copies() {
    for (const int copy : {0, 1, 2}) {
      while (find_copy(copy) == nullptr) sim::sleep(sim::between(1ms, 100ms));
    }
  }
  /// Returns the servers of the key's copies, once all of them grant locks. The key is free then.
  [[nodiscard]] std::array<sim::Server*, 3> servers_in_order() {
    mcl::MajorityLock lock(client, "key", renewed);
    lock.lock();
    await_all_copies();
    const std::array all{&server(0), &server(1), &server(2)};
    sim::sleep(5s);  // new clients count the guard by the servers' clocks, which are late
    EXPECT_EQ(lock.release(), mcl::Release::released);
    return all;
  }
  /// Checks for longer than a lease that the holder keeps the lock, and that nobody else can
  /// acquire it.
  [[nodiscard]] bool is_kept_beyond_its_lease(const mcl::MajorityLock& held) const {
    mcl::MajorityLock other(client, "key");
    for (const sim::Time end = sim::now() + lease + 5s; sim::now() < end;) {
      if (!held.owns_lock() || other.try_lock()) return false;
      sim::sleep(sim::between(100ms, 2s));
    }
    return !held.lost().stop_requested();
  }
  /// Wraps `body` by with_rlock(), for the majority lock of "key".
  template <class Body>
  [[nodiscard]] auto reentrant(Body body, mcl::LockOptions options = {}) const {
    options.majority = true;
    return mcl::with_rlock(
        client, [] { return "key"; }, std::move(body), std::move(options));
  }

  std::array<sim::Server, 3> servers;
  const std::string list =
      servers[0].address() + "," + servers[1].address() + "," + servers[2].address();
  const std::array<std::string, 3> items{"memcachedlock:key", "memcachedlock:^1^key",
                                         "memcachedlock:^2^key"};
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = new_client();
  const mcl::LockOptions renewed{.renew = true};
  const mcl::LockOptions reading{.renew = true, .mode = mcl::Mode::shared};
};

/// Returns the time from now until the holder is notified of its loss.
sim::Time time_until(const std::stop_token& lost) {
  std::latch stopped(1);
  const std::stop_callback on_loss(lost, [&] { stopped.count_down(); });
  return sim::time_of([&] { stopped.wait(); });
}

TEST_F(Majority, IsTriedTimedAndReleased) {
  for (sim::Server& server : servers) server.restart();
  mcl::MajorityLock lock(client, "key");
  EXPECT_FALSE(lock.try_lock()) << "the servers may have lost locks just before";
  ASSERT_TRUE(lock.try_lock_for(1min));
  EXPECT_TRUE(sim::is_within(sim::now(), restart_guard, restart_guard + 50ms));
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_TRUE(sim::is_within(lock.remaining(), 29s, lease));
  EXPECT_THROW(lock.lock(), std::system_error) << "it is held by this thread";
  mcl::MajorityLock other(client, "key");
  EXPECT_FALSE(other.try_lock());
  EXPECT_FALSE(other.try_lock_for(10ms));
  EXPECT_TRUE(lock.extend());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_THROW((void)lock.release(), std::system_error);
  EXPECT_TRUE(other.try_lock());
}

/// The parameter is the copy of the key whose server fails.
class MajorityWithout : public Majority, public testing::WithParamInterface<int> {};

// Fault: a server is lost for good. Promise: the holder keeps the lock, and other clients can
// acquire it afterwards.
TEST_P(MajorityWithout, OneServerIsKept) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  await_all_copies();
  server(GetParam()).stop();
  EXPECT_TRUE(is_kept_beyond_its_lease(lock));
  EXPECT_EQ(lock.release(), mcl::Release::released);
  mcl::MajorityLock next(new_client(), "key");
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 0s, 20ms));
  EXPECT_EQ(next.release(), mcl::Release::released);
}

// Fault: a server hangs. Promise: the same.
TEST_P(MajorityWithout, AnAnswerOfOneIsKept) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  await_all_copies();
  sim::Server& silent = server(GetParam());
  silent.pause();
  EXPECT_TRUE(is_kept_beyond_its_lease(lock));
  EXPECT_EQ(lock.release(), mcl::Release::released);
  mcl::MajorityLock next(client, "key");
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 0s, 1s + 20ms));
  EXPECT_EQ(next.release(), mcl::Release::released);
  silent.resume();
}

// Fault: a server has just restarted. Promise: try_lock() gets a free key from the other two.
TEST_P(MajorityWithout, TheMemoryOfOneIsTried) {
  sim::Server& restarted = *servers_in_order().at(static_cast<std::size_t>(GetParam()));
  restarted.restart();
  EXPECT_TRUE(mcl::MajorityLock(client, "key").try_lock());
}

// Fault: a server is lost while a reader holds the lock. Promise: another reader joins it by the
// other two, and a writer waits for both.
TEST_P(MajorityWithout, OneServerIsSharedByReaders) {
  const auto all = servers_in_order();
  mcl::MajorityLock first(client, "key", reading);
  first.lock();
  await_all_copies();
  all.at(static_cast<std::size_t>(GetParam()))->stop();
  mcl::MajorityLock second(new_client(), "key", reading);
  ASSERT_TRUE(second.try_lock());
  EXPECT_TRUE(is_kept_beyond_its_lease(first));
  EXPECT_EQ(first.release(), mcl::Release::released);
  mcl::MajorityLock writer(client, "key");
  EXPECT_FALSE(writer.try_lock());
  EXPECT_EQ(second.release(), mcl::Release::released);
  EXPECT_TRUE(writer.try_lock());
}

INSTANTIATE_TEST_SUITE_P(, MajorityWithout, testing::Values(0, 1, 2));

// Fault: all servers restart, one after the other. Promise: the holder keeps the lock if it has
// entered each server again before the next one restarts.
TEST_F(Majority, OutlivesTheRestartOfAll) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  for (sim::Server& one : servers) {
    await_all_copies();
    one.restart();
  }
  await_all_copies();
  EXPECT_TRUE(is_kept_beyond_its_lease(lock));
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

// Fault: all servers restart in turn, while the only client is idle. Promise: their restart guards
// run meanwhile, so it need not wait afterwards.
TEST_F(Majority, IsFreeAfterAnUpgradeWithoutLocks) {
  for (sim::Server* const one : servers_in_order()) {
    const int before = recorder->count(mcl::EventKind::restart_seen);
    one->restart();
    sim::sleep(5'100ms);  // the client polls every 5 s
    EXPECT_EQ(recorder->count(mcl::EventKind::restart_seen), before + 1);
  }
  sim::sleep(restart_guard);
  EXPECT_TRUE(mcl::MajorityLock(client, "key").try_lock());
}

// Fault: the list gets a fourth server, which is lost while the client is idle. Promise: the
// observer is notified.
TEST_F(Majority, WatchesAllServersOfItsList) {
  const auto events = std::make_shared<Recorder>();
  const mcl::MemcachedClient idle(list, {.observer = events});
  lock_once(mcl::MajorityLock(idle, "key"));
  sim::Server fourth;
  EXPECT_EQ(mcl::move_servers(client, list + "," + fourth.address()), mcl::Moved::moved);
  const int before = events->count(mcl::EventKind::unavailable);
  fourth.stop();
  sim::sleep(10'100ms);  // one poll finds the new list, and the next one asks its servers
  EXPECT_GT(events->count(mcl::EventKind::unavailable), before);
}

// Promise: polls do not keep a client alive.
TEST_F(Majority, LetsItsClientEnd) {
  const long owners = recorder.use_count();
  lock_once(mcl::MajorityLock(new_client(), "key", renewed));
  sim::sleep(10ms);
  EXPECT_EQ(recorder.use_count(), owners);
}

// Fault: a server is lost, and the one that the holder has acquired in the background restarts.
// Promise: the holder enters it again, as any other.
TEST_F(Majority, EntersItsThirdServerAgain) {
  const auto all = servers_in_order();
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  await_all_copies();
  all[0]->stop();
  ASSERT_TRUE(is_kept_beyond_its_lease(lock));
  all[2]->ask("flush_all");
  EXPECT_TRUE(is_kept_beyond_its_lease(lock));
}

// Fault: the holder could not reach the first server, where a waiter has the key now. Promise: an
// operator sees the holder, and can free the lock.
TEST_F(Majority, IsShownWithTheHolderOfTwoServers) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  await_all_copies();
  put_holder(server(0), "memcachedlock:key");
  const auto status = mcl::inspect(client, "key");
  ASSERT_TRUE(status);
  ASSERT_EQ(status->holders.at(0).pid, getpid());
  EXPECT_EQ(mcl::break_lock(client, *status), mcl::Broken::freed);
  EXPECT_TRUE(sim::is_within(time_until(lock.lost()), 9s, lease / 3));
}

TEST_F(Majority, AtASingleServerCanBeFreed) {
  const mcl::MemcachedClient single(servers[0].address());
  mcl::MajorityLock lock(single, "key");
  lock.lock();
  EXPECT_EQ(mcl::break_lock(single, mcl::inspect(single, "key").value()), mcl::Broken::freed);
  EXPECT_TRUE(mcl::MajorityLock(single, "key").try_lock());
}

// Fault: two of three servers are lost. Promise: the holder is notified of its loss, and nobody
// else can acquire the lock.
TEST_F(Majority, IsLostWithTwoServers) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  const auto lost = lock.lost();
  servers[0].stop();
  servers[1].stop();
  EXPECT_TRUE(sim::is_within(time_until(lost), 29'490ms, 29'510ms));
  sim::await([&] { return recorder->count(mcl::EventKind::lost) == 1; });
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::released), 0);
  mcl::MajorityLock next(client, "key");
  EXPECT_THROW(next.lock(), mcl::Unavailable);
}

// Fault: the holder is warned that its lease ends, and works on. Promise: nobody else gets the lock
// before that end.
TEST_F(Majority, IsNotGivenAwayWithinItsLease) {
  mcl::MajorityLock lock(client, "key", {.renew = false});
  lock.lock();
  const sim::Time end = sim::now() + lock.remaining();
  const auto lost = lock.lost();
  sim::Process([&] { lock_once(mcl::MajorityLock(new_client(), "key")); }).join();
  EXPECT_TRUE(sim::is_within(sim::now() - end, 0s, 4'500ms));
  EXPECT_TRUE(lost.stop_requested());
}

// Fault: an operator frees the lock, and a server hangs. Promise: the holder is notified of its
// loss, and does not acquire the lock again in the background.
TEST_F(Majority, IsLostWhereItIsFreed) {
  for (sim::Server& silent : servers) {
    mcl::MajorityLock lock(client, "key", renewed);
    lock.lock();
    const auto lost = lock.lost();
    await_all_copies();
    const auto status = mcl::inspect(client, "key");
    ASSERT_TRUE(status);
    EXPECT_EQ(mcl::break_lock(client, *status), mcl::Broken::freed);
    silent.pause();
    EXPECT_TRUE(sim::is_within(time_until(lost), 9s, lease / 3 + 1s));
    silent.resume();
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  }
}

TEST_F(Majority, IsLostAtOnceIfAskedAfterItsLease) {
  mcl::MajorityLock lock(client, "key", {.renew = false});
  lock.lock();
  sim::sleep(lease);
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_TRUE(lock.lost().stop_requested());
}

// Fault: the holder lacks the first server, so a waiter gets that one. Promise: the waiter gives it
// back long before its lease ends, because the holder needs it to survive a failure.
TEST_F(Majority, IsNotKeptFromAServerByAWaiter) {
  const auto all = servers_in_order();
  put_holder(*all[1], items[1]);
  const sim::Process waiter([&] { lock_once(mcl::MajorityLock(new_client(), "key")); });
  sim::await([&] { return find_copy(0) != nullptr; });
  const sim::Time kept = sim::time_of([&] { sim::await([&] { return find_copy(0) == nullptr; }); });
  EXPECT_TRUE(sim::is_within(kept, 490ms, 520ms));
  waiter.kill();
}

// Fault: two servers are lost while clients wait. Promise: each gets an error after at most one
// more round, so they do not pass the remaining server among themselves forever.
TEST_F(Majority, IsNotWaitedForWithoutTwoServers) {
  constexpr int count = 20;
  const auto all = servers_in_order();
  const bool is_first_server_lost = sim::chance(0.5);
  mcl::MajorityLock lock(client, "key");
  lock.lock();
  const int before = recorder->count(mcl::EventKind::contended);
  if (is_first_server_lost) all[0]->stop();
  std::array<std::jthread, count> waiters;
  for (std::jthread& waiter : waiters) {
    waiter = std::jthread([&] {
      EXPECT_THROW((void)mcl::MajorityLock(client, "key").try_lock_for(20s), mcl::Unavailable);
    });
  }
  sim::await([&] { return recorder->count(mcl::EventKind::contended) == before + count; });
  if (!is_first_server_lost) all[1]->stop();
  all[2]->stop();
  // With the higher latency, one pass through the waiters outlasts the pause between rounds.
  if (sim::chance(0.5)) sim::faults.latency = 10ms;
  const sim::Time round_trip = 3 * sim::faults.latency;
  const sim::Time pass = count * 6 * round_trip;
  (void)lock.release();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { waiters = {}; }), 0s, 550ms + 2 * pass));
}

// Fault: two rounds fail because of different servers, one of which recovers while the client is
// queued. Promise: the client does not give up, because a quorum is available.
TEST_F(Majority, IsWaitedForWhileDifferentServersFail) {
  const auto all = servers_in_order();
  const auto set_reachable = [&](std::size_t rank, bool is_reachable) {
    all.at(rank)->lets_pass = [is_reachable](const sim::Host&) { return is_reachable; };
  };
  put_holder(*all[1], items[1]);
  set_reachable(0, false);
  const std::jthread waiter([&] { EXPECT_NO_THROW(lock_once(mcl::MajorityLock(client, "key"))); });
  sim::sleep(1s);
  set_reachable(0, true);
  put_holder(*all[0], items[0]);
  sim::sleep(10s);
  set_reachable(1, false);  // The first round ends, and the second waits at server 0.
  sim::sleep(2s);
  set_reachable(1, true);
  sim::sleep(10s);
  set_reachable(0, false);  // The second round continues at server 1.
  sim::sleep(2s);
  set_reachable(0, true);
  all[0]->ask("delete " + items[0]);
  sim::sleep(10s);
  set_reachable(2, false);
  all[1]->ask("delete " + items[1]);
}

// Fault: a server hangs while the lock is held. Promise: only one extension waits for it.
TEST_F(Majority, WaitsForASilentServerOnce) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  await_all_copies();
  sim::sleep(1s);
  server(0).pause();
  const auto extend = [&] { EXPECT_TRUE(lock.extend()); };
  EXPECT_TRUE(sim::is_within(sim::time_of(extend), 1s, 1s + 10ms));
  for (int round = 0; round < 4; ++round) {
    EXPECT_TRUE(sim::is_within(sim::time_of(extend), 0s, 10ms));
  }
}

// Fault: two servers restart, one after the other, while a client waits. Promise: it goes on
// waiting.
TEST_F(Majority, IsWaitedForThoughServersComeAndGo) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  await_all_copies();
  const int contended = recorder->count(mcl::EventKind::contended);
  bool got = false;
  const sim::Process waiter([&] {
    mcl::MajorityLock next(new_client(), "key");
    next.lock();
    got = true;
  });
  sim::await([&] { return recorder->count(mcl::EventKind::contended) > contended; });
  for (int copy = 0; copy < 2; ++copy) {
    sim::Server& away = server(copy);
    const int before = recorder->count(mcl::EventKind::unavailable);
    away.stop();
    sim::await([&] { return recorder->count(mcl::EventKind::unavailable) > before; });
    away.start();
    await_all_copies();
  }
  EXPECT_FALSE(got);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { waiter.join(); }), 0s, restart_guard + 4s));
  EXPECT_TRUE(got);
}

// Fault: one client uses a Lock and another a MajorityLock for the same key. Promise: the second
// one gets an error, and the holder keeps the lock.
TEST_F(Majority, DoesNotMeetALock) {
  mcl::Lock plain(client, "key");
  mcl::MajorityLock lock(client, "key");
  lock.lock();
  EXPECT_THROW(plain.lock(), mcl::SlotsDiffer);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  plain.lock();
  EXPECT_THROW(lock.lock(), mcl::SlotsDiffer);
  EXPECT_EQ(plain.release(), mcl::Release::released);
  EXPECT_TRUE(lock.try_lock());
}

TEST_F(Majority, OfLaterHoldersHasHigherTokens) {
  std::map<std::string, mcl::FencingToken> before;
  for (int holder = 0; holder < 6; ++holder) {
    if (holder % 2 == 1) servers[static_cast<std::size_t>(holder / 2)].stop();
    mcl::MajorityLock lock(new_client(), "key");
    lock.lock();
    const auto tokens = lock.lease().fencing_tokens();
    int in_common = 0;
    for (const auto& [name, token] : tokens) {
      if (!token || !before[name]) continue;
      ++in_common;
      EXPECT_GT(token, before[name]) << name;
    }
    EXPECT_TRUE(holder == 0 || in_common >= 1) << holder;
    before = tokens;
    EXPECT_THROW((void)lock.lease().fencing_token(), mcl::InvalidKey);
    EXPECT_EQ(lock.release(), mcl::Release::released);
    if (holder % 2 == 1) servers[static_cast<std::size_t>(holder / 2)].start();
  }
}

// Fault: a server is away, and two clients try to acquire the lock at the same time. Promise: one
// of them gets it.
TEST_F(Majority, IsGrantedToOneOfTheClientsThatTry) {
  mcl::MajorityLock first(client, "key");
  first.lock();  // a new server list needs all servers once
  EXPECT_EQ(first.release(), mcl::Release::released);
  for (sim::Server& away : servers) {
    away.stop();
    first.lock();  // waits until the other two grant locks
    EXPECT_EQ(first.release(), mcl::Release::released);
    for (int round = 0; round < 10; ++round) {
      std::barrier together(2);
      int got = 0;
      const auto attempt = [&] {
        mcl::MajorityLock lock(client, "key");
        together.arrive_and_wait();
        const bool is_held = lock.try_lock();
        got += is_held ? 1 : 0;
        together.arrive_and_wait();
        if (is_held) {
          EXPECT_EQ(lock.release(), mcl::Release::released);
        }
      };
      std::jthread other(attempt);
      attempt();
      EXPECT_EQ(got, 1) << round;
    }
    away.start();
  }
}

// Fault: the holder hangs, and each of two servers was away for longer than a lease. Promise: the
// lock ends after LockOptions::max_hold all the same.
TEST_F(Majority, IsHeldNoLongerThanItsLimit) {
  mcl::MajorityLock lock(client, "key", {.renew = true, .max_hold = 10 * lease});
  lock.lock();
  const sim::Time began = sim::now();
  const auto lost = lock.lost();
  for (const int copy : {0, 1}) {
    await_all_copies();
    sim::Server& away = server(copy);
    away.stop();
    sim::sleep(lease + 1s);
    away.start();
    sim::sleep(2 * lease);  // until its restart guard is open
  }
  EXPECT_TRUE(lock.owns_lock());
  const sim::Time held = sim::now() - began;
  EXPECT_TRUE(sim::is_within(held + time_until(lost), 299'490ms, 299'510ms));
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_TRUE(mcl::MajorityLock(client, "key").try_lock_for(4s));
}

// Fault: a server fails, and the lease is not renewed in the background. Promise: it can be
// extended at the other two.
TEST_F(Majority, IsExtendedWithoutAServer) {
  const auto all = servers_in_order();
  mcl::MajorityLock lock(client, "key", {.renew = false});
  lock.lock();
  all[0]->stop();
  EXPECT_TRUE(lock.extend());
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_F(Majority, IsRenewedIfAnInnerLevelAsks) {
  const auto inner = reentrant(
      [&] {
        await_all_copies();
        sim::sleep(2 * lease);
      },
      renewed);
  const auto outer = [&](const mcl::Lease& held) {
    inner();
    return held.owns_lock();
  };
  EXPECT_TRUE(reentrant(outer, {.renew = false})());
}

// Fault: two servers are lost under the outer level. Promise: no inner level runs.
TEST_F(Majority, IsNotEnteredAgainOnceItIsLost) {
  const auto inner = reentrant([] { ADD_FAILURE(); });
  const auto outer = [&](const mcl::Lease& held) {
    servers[0].stop();
    servers[1].stop();
    EXPECT_TRUE(sim::is_within(time_until(held.lost()), 29'490ms, 29'510ms));
    EXPECT_THROW(inner(), mcl::LeaseLost);
  };
  EXPECT_THROW(reentrant(outer, renewed)(), mcl::LeaseLost);
  EXPECT_EQ(recorder->count(mcl::GiveUp::lost), 1);
}

// Fault: all servers have just started. Promise: the error names that, and no holder.
TEST_F(Majority, ThatTimesOutInRestartGuardsSaysSo) {
  mcl::MajorityLock lock(client, "key", {.max_wait = 100ms});
  const std::string said = message_of<mcl::TimedOut>([&] { lock.lock(); });
  EXPECT_NE(said.find("until earlier leases have expired"), std::string::npos) << said;
}

// Fault: the first server is in its restart guard, and the lock is held at the others. Promise: the
// error of a waiter points to the holder.
TEST_F(Majority, ThatTimesOutBehindAHolderSaysSo) {
  const auto all = servers_in_order();
  mcl::MajorityLock lock(client, "key");
  all[0]->restart();
  lock.lock();
  mcl::MajorityLock next(client, "key", {.max_wait = 100ms});
  const std::string said = message_of<mcl::TimedOut>([&] { next.lock(); });
  EXPECT_NE(said.find("find the holder"), std::string::npos) << said;
  EXPECT_NE(said.find(all[1]->address()), std::string::npos) << said;
}

// Fault: a waiter gets the first server, and its time ends while it asks the others, which hang.
// Promise: its error is that of the outage, and points to no holder.
TEST_F(Majority, ThatTimesOutAtSilentServersSaysSo) {
  const auto all = servers_in_order();
  put_holder(*all[0], items[0]);
  const sim::Process waiter([&] {
    mcl::MajorityLock next(new_client(), "key", {.max_wait = 1'600ms});
    EXPECT_THROW(next.lock(), mcl::Unavailable);
  });
  sim::await([&] { return sim::waiters(*all[0]) == 1; });
  all[1]->pause();
  all[2]->pause();
  all[0]->ask("delete memcachedlock:key");
}

// Fault: the server list changes while the lock is held. Promise: the holder keeps the lock, and
// clients with the new list wait for it.
TEST_F(Majority, IsKeptWhileTheListOfServersChanges) {
  const sim::Server fourth;
  const std::string next =
      servers[1].address() + "," + servers[2].address() + "," + fourth.address();
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  EXPECT_EQ(mcl::move_servers(new_client(), next), mcl::Moved::moved);
  EXPECT_TRUE(lock.owns_lock());
  const mcl::MemcachedClient of_new_list(next);
  mcl::MajorityLock other(of_new_list, "key");
  EXPECT_FALSE(other.try_lock_for(lease));
  EXPECT_FALSE(lock.lost().stop_requested());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(other.try_lock());
}

TEST_F(Majority, IsOneLockForObservers) {
  sim::Process([&] { lock_once(mcl::MajorityLock(mcl::MemcachedClient(list), "key")); }).join();
  sim::sleep(5s);  // the restart guards are over for new clients too
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  await_all_copies();
  mcl::MajorityLock other(client, "key");
  EXPECT_FALSE(other.try_lock());
  lock.unlock();
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::contended), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::given_up), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::released), 1);
}

}  // namespace
}  // namespace majority_test
