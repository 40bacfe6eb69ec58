// Servers that restart, stop or lose their items while locks are held.
#include <deque>
#include <optional>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace restart_test {
namespace {

using Kind = mcl::EventKind;

class Restart : public testing::Test {
 protected:
  Restart() { options.observer = recorder; }
  /// Returns a new client, which does not know the server yet.
  [[nodiscard]] mcl::MemcachedClient client() const {
    return mcl::MemcachedClient(server.address(), options);
  }
  void store(const std::string& item, const std::string& value) const {
    server.ask(fmt::format("set memcachedlock:{} 0 0 {}\r\n{}", item, value.size(), value));
  }
  sim::Server server;
  mcl::ClientOptions options;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
};

const mcl::LockOptions unguarded{.restart_guard = mcl::RestartGuard::off};
const mcl::LockOptions strict{.restart_guard = mcl::RestartGuard::strict};

/// Returns the time until the holder is notified of its loss.
sim::Time time_to_loss(const mcl::Lock& lock) {
  return sim::time_of([lost = lock.lost()] { sim::await([&] { return lost.stop_requested(); }); });
}

TEST_F(Restart, KnownClientsWaitForOldLeases) {
  options.restart_window = 0ms;  // so that the lease alone decides
  const auto known = client();
  mcl::Lock holder(known, "key", {.renew = false});
  holder.lock();
  server.restart();
  mcl::Lock next(known, "key");
  const sim::Time waited = sim::time_of([&] {
    EXPECT_FALSE(next.try_lock());
    EXPECT_FALSE(next.try_lock_for(29s));
    EXPECT_TRUE(holder.owns_lock());
    next.lock();
  });
  EXPECT_TRUE(sim::is_within(waited, 30s, 34'500ms)) << "until the holder's new entry has expired";
  EXPECT_FALSE(holder.owns_lock());
  EXPECT_EQ(recorder->count(Kind::restart_seen), 1);
  EXPECT_EQ(holder.release(), mcl::Release::lost);
  EXPECT_EQ(next.release(), mcl::Release::released);
}

TEST_F(Restart, ALongerLeaseThatComesAfterwardsDoesNotProlongTheWait) {
  const auto known = client();
  mcl::Lock holder(known, "key", {.renew = false});
  holder.lock();
  server.restart();
  lock_once(mcl::Lock(known, "key"));
  EXPECT_TRUE(mcl::Lock(known, "key", {.timeout = 10h}).try_lock());
  EXPECT_TRUE(mcl::Lock(known, "key").try_lock());
}

TEST_F(Restart, NobodyWaitsWithTheGuardOff) {
  const auto known = client();
  mcl::Lock holder(known, "key", unguarded);
  holder.lock();
  server.restart();
  EXPECT_TRUE(mcl::Lock(known, "key", unguarded).try_lock());
}

TEST_F(Restart, FencingTokensRiseDespiteALowerServerNumber) {
  mcl::Lock lock(client(), "key", unguarded);
  lock.lock();
  const auto before = lock.fencing_token();
  lock.unlock();
  server.restart();
  store("^server", "mcl-server1 ab 17 1000 9 *" + server.address());
  lock.lock();
  EXPECT_GT(lock.fencing_token(), before);
}

// Fault: a server is stopped, and requests come as it goes on. It may carry them out before it has
// set its clock. Promise: no lock expires before its lease, even if clients first read the server's
// clock then.
TEST_F(Restart, AServerThatWasStoppedDoesNotLetALeaseExpireEarly) {
  options.operation_timeout = 10s;
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    for (const bool is_known : {true, false}) {
      options.protocol = protocol;
      const auto shared = client();
      if (is_known) warm_up(shared);
      const sim::Time stop = sim::between(2s, 7s);
      server.pause(stop);
      sim::sleep(stop - sim::between(100us, 1s));
      mcl::Lock lock(shared, "key", {.renew = false});
      lock.lock();
      sim::sleep(lock.remaining() - 10ms);
      sim::Process([&] { EXPECT_FALSE(mcl::Lock(client(), "key").try_lock()); }).join();
      EXPECT_EQ(lock.release(), mcl::Release::released);
    }
  }
}

TEST_F(Restart, TheEpochItemCarriesTheLongestLease) {
  EXPECT_TRUE(mcl::Lock(client(), "a", {.timeout = 5s}).try_lock());
  EXPECT_TRUE(mcl::Lock(client(), "b", {.timeout = 1min}).try_lock());
  EXPECT_TRUE(mcl::Lock(client(), "c", {.timeout = 1s}).try_lock());
  const std::string epoch = server.get("memcachedlock:^server");
  EXPECT_NE(epoch.find(" 60000 "), std::string::npos) << epoch;
}

// Fault: another client has a longer lease than this one knows of, and the server restarts.
// Promise: this client waits for `restart_window`.
TEST_F(Restart, UnknownLeasesAreWaitedFor) {
  mcl::Lock brief(client(), "key", {.timeout = 1s});
  brief.lock();
  brief.unlock();
  sim::Process([&] {
    const auto elsewhere = client();
    mcl::RLock outer(elsewhere, "key", {.timeout = 1s});
    outer.lock();
    mcl::RLock inner(elsewhere, "key", {.timeout = 20s});
    inner.lock();
    EXPECT_TRUE(inner.extend());
    EXPECT_GT(outer.remaining(), 19s);
    sim::this_process::kill();
  }).join();
  server.restart();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { brief.lock(); }), 30s, 30'100ms));
}

// Promise: a strict acquire waits for leases that it can't know of, until the server's memory is
// old enough by the server's clock.
TEST_F(Restart, StrictAcquiresWaitForServerMemoryToAge) {
  server.restart();
  FaultProxy proxy(server.port());
  const auto newcomer_acquires = [&] {
    return mcl::Lock(mcl::MemcachedClient(proxy.address()), "key", strict).try_lock();
  };
  EXPECT_FALSE(newcomer_acquires());
  sim::sleep(30s - sim::now());
  EXPECT_FALSE(newcomer_acquires());
  sim::sleep(6'100ms);  // the server's clock and the age of its item are rounded
  EXPECT_TRUE(newcomer_acquires());
  server.ask("flush_all");
  EXPECT_FALSE(newcomer_acquires());
  // After `stats reset` the server counts no flush.
  bool has_hidden_the_flush = false;
  proxy.follow([&](std::string& request) {
    if (!request.starts_with("stats")) return std::string();
    request.erase(0, request.find('\n') + 1);
    std::string answer = server.ask("stats");
    has_hidden_the_flush = true;
    return answer.replace(answer.find("cmd_flush 1"), 11, "cmd_flush 0");
  });
  EXPECT_FALSE(newcomer_acquires());
  EXPECT_TRUE(has_hidden_the_flush);
}

// Fault: the address leads to another server, which has run for long. Promise: the age of that
// server does not open the restart guard.
TEST_F(Restart, AnOlderServerAtTheSameAddressOpensNoGuard) {
  const sim::Server older;
  warm_up(mcl::MemcachedClient(older.address()));
  sim::sleep(1min);
  const int port = reserve_port();
  std::optional<FaultProxy> address(std::in_place, server.port(), port);
  const mcl::MemcachedClient known(address->address());
  mcl::Lock first(known, "key", {.renew = false});
  first.lock();
  address.reset();
  address.emplace(older.port(), port);
  EXPECT_FALSE(mcl::Lock(known, "key").try_lock());
  EXPECT_FALSE(mcl::Lock(known, "key", strict).try_lock_for(29s));
}

// Fault: the server's item is lost, alone or with all others, while a named owner holds a lock.
// Promise: all members of the owner have one fencing token, and later tokens are higher.
TEST_F(Restart, TokensRiseWhateverBecomesOfTheServersItem) {
  const mcl::LockOptions named{.owner = mcl::OwnerId::named("team")};
  mcl::FencingToken last;
  for (int round = 0; round < 3; ++round) {
    mcl::RLock first(client(), "key", named);
    first.lock();
    EXPECT_GT(first.fencing_token(), last);
    last = first.fencing_token();
    server.ask("delete memcachedlock:^server");
    sim::Process([&] {
      mcl::RLock second(client(), "key", named);
      second.lock();
      EXPECT_EQ(second.fencing_token(), last);
    }).join();
    EXPECT_EQ(first.release(), mcl::Release::released);
    server.ask(round == 1 ? "flush_all" : "delete memcachedlock:^server");
    mcl::Lock next(client(), "key");
    next.lock();
    EXPECT_GT(next.fencing_token(), last);
    last = next.fencing_token();
  }
}

TEST_F(Restart, AHolderWithAnOverwrittenItemLosesAndLeavesItAlone) {
  mcl::Lock lock(client(), "key");
  lock.lock();
  store("key", "hello");
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_EQ(server.get("memcachedlock:key"), "hello");
}

TEST_F(Restart, RenewalTriesAgainUntilTheServerAnswers) {
  mcl::Lock lock(client(), "key", {.renew = true});
  lock.lock();
  const auto lost = lock.lost();
  server.pause();
  sim::sleep(28s);
  EXPECT_GT(recorder->count(Kind::unavailable), 1);
  EXPECT_EQ(recorder->count(Kind::extended), 0);
  server.resume();
  sim::sleep(1'100ms);
  EXPECT_EQ(recorder->count(Kind::extended), 1);
  sim::sleep(30s);
  EXPECT_FALSE(lost.stop_requested());
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

// Fault: memcached restarts, and is flushed later. Promise: a holder that renews keeps the lock,
// and no other client gets it meanwhile.
TEST_F(Restart, ARenewedLockIsKept) {
  const auto known = client();
  mcl::Lock lock(known, "key", {.renew = true});
  lock.lock();
  const auto token = lock.fencing_token();
  const auto lost = lock.lost();
  mcl::Lock next(known, "key");
  server.restart();
  EXPECT_FALSE(next.try_lock_for(45s));
  server.ask("flush_all");
  EXPECT_FALSE(next.try_lock_for(20s));
  EXPECT_EQ(recorder->count(Kind::extended), 6);
  EXPECT_FALSE(lost.stop_requested());
  EXPECT_EQ(lock.fencing_token(), token);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  // The restart guard has 10 s left.
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 9'900ms, 10'100ms));
  EXPECT_GT(next.fencing_token(), token);
}

// Fault: after a restart, clients that knew the server ask before the holder renews its lease.
// Promise: they write no entry, not even for a moment, as the holder would take it for a
// newcomer's.
TEST_F(Restart, KnownClientsWriteNoEntryInTheGuard) {
  mcl::Lock holder(client(), "key", {.renew = true});
  holder.lock();
  FaultProxy proxy(server.port());
  const auto known = [&] {
    mcl::MemcachedClient one(proxy.address());
    warm_up(one);
    return one;
  };
  mcl::Lock trying(known(), "key");
  mcl::LockSet set(known(), {"key", "key2"});
  const sim::Process waiter([&] { lock_once(mcl::Lock(known(), "key")); });
  sim::sleep(1s);
  EXPECT_EQ(sim::waiters(server), 1);
  server.restart();
  proxy.arm({});
  sim::sleep(1s);
  EXPECT_NE(server.get("memcachedlock:^server"), "");  // the waiter has made it
  EXPECT_FALSE(trying.try_lock());
  EXPECT_FALSE(set.try_lock());
  sim::sleep(28s);
  EXPECT_EQ(proxy.requests().find("add memcachedlock:key"), std::string::npos) << proxy.requests();
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: the server is away until the lease has ended. Promise: the holder is notified of its loss,
// and writes nothing more.
TEST_F(Restart, ARenewedLockIsLostWithItsLease) {
  mcl::Lock lock(client(), "key", {.renew = true});
  lock.lock();
  server.stop();
  EXPECT_TRUE(sim::is_within(time_to_loss(lock), 29'490ms, 29'510ms));
  server.start();
  sim::sleep(31s);  // A new client waits this long at most.
  EXPECT_EQ(server.counted({"cmd_set"}), 0);
  mcl::Lock next(client(), "key");
  EXPECT_TRUE(next.try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_EQ(next.release(), mcl::Release::released);
}

TEST_F(Restart, RenewalsShareRoundTripsAndNoFate) {
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    constexpr int count = 100;
    const auto events = std::make_shared<Recorder>();
    const mcl::MemcachedClient shared(server.address(), {.protocol = protocol, .observer = events});
    std::deque<mcl::Lock> locks;
    for (int i = 0; i < count; ++i) {
      locks.emplace_back(shared, "key" + std::to_string(i), mcl::LockOptions{.renew = true}).lock();
    }
    server.ask("delete memcachedlock:key7");
    store("key9", "hello");
    server.pause();  // so that all renewals are due at once
    sim::sleep(10'500ms);
    const int round_trips_before = events->round_trips();
    server.resume();
    sim::sleep(1s);
    EXPECT_EQ(events->count(Kind::extended), count - 2);
    EXPECT_EQ(events->count(Kind::lost), 2);
    EXPECT_LE(events->round_trips() - round_trips_before, count / 5);
    for (std::size_t i = 0; i < locks.size(); ++i) {
      const bool gone = i == 7 || i == 9;
      EXPECT_EQ(locks[i].owns_lock(), !gone) << i;
      EXPECT_EQ(locks[i].release(), gone ? mcl::Release::lost : mcl::Release::released) << i;
    }
    EXPECT_EQ(server.get("memcachedlock:key9"), "hello");
    server.ask("delete memcachedlock:key9");
  }
}

TEST_F(Restart, RenewalGivesUpBeforeTheLeaseEnds) {
  mcl::Lock lock(client(), "key", {.renew = true});
  lock.lock();
  server.pause();
  EXPECT_TRUE(sim::is_within(time_to_loss(lock), 29'490ms, 29'510ms));
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_FALSE(lock.extend());
  server.resume();
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_F(Restart, ADeadServerDoesNotKeepOthersLeasesFromRenewal) {
  constexpr int count = 50;
  const sim::Server healthy;
  const auto dead_client = client();
  std::deque<mcl::Lock> doomed;
  for (int i = 0; i < count; ++i) {
    doomed.emplace_back(dead_client, "key" + std::to_string(i), mcl::LockOptions{.renew = true})
        .lock();
  }
  mcl::Lock lock(mcl::MemcachedClient(healthy.address(), options), "key", {.renew = true});
  lock.lock();
  const auto lost = lock.lost();
  server.pause();
  sim::sleep(30'010ms);
  EXPECT_EQ(recorder->count(Kind::lost), count);
  EXPECT_EQ(recorder->count(Kind::extended), 3);
  EXPECT_FALSE(lost.stop_requested());
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_F(Restart, OneOfThreeServersDeadLeavesTheOthersAlone) {
  const sim::Server second;
  const sim::Server third;
  const mcl::MemcachedClient all(server.address() + "," + second.address() + "," + third.address());
  warm_up(all);  // a new list needs all of its servers once
  server.stop();
  int dead = 0;
  for (int i = 0; i < 60; ++i) {
    const std::string key = "key" + std::to_string(i);
    mcl::Lock lock(all, key);
    if (all.server_of(key).to_string() == server.address()) {
      ++dead;
      EXPECT_THROW((void)lock.try_lock(), mcl::Unavailable);
    } else {
      EXPECT_TRUE(lock.try_lock());
    }
  }
  EXPECT_GT(dead, 0);
  EXPECT_LT(dead, 60);
}

TEST_F(Restart, ADeadServersKeysProceedAndComeBackWithTheServer) {
  const sim::Server second;
  const sim::Server third;
  const mcl::MemcachedClient all(server.address() + "," + second.address() + "," + third.address(),
                                 options);
  const auto try_all = [&] {
    int held = 0;
    for (int i = 0; i < 60; ++i) {
      mcl::Lock lock(all, "key" + std::to_string(i),
                     {.on_unavailable = mcl::OnUnavailable::proceed});
      if (lock.try_lock() && lock.owns_lock()) ++held;
    }
    return held;
  };
  EXPECT_EQ(try_all(), 60);
  server.stop();
  const int held = try_all();
  EXPECT_GT(held, 0);
  EXPECT_LT(held, 60);
  EXPECT_EQ(recorder->count(Kind::proceeded_unlocked), 60 - held);
  server.start();
  EXPECT_EQ(try_all(), held);  // which begins the restart guard
  sim::sleep(30'100ms);
  EXPECT_EQ(try_all(), 60);
}

TEST_F(Restart, ALockThatSomebodyDeletedIsLostAtTheNextRenewal) {
  mcl::Lock lock(client(), "key", {.renew = true});
  lock.lock();
  ASSERT_EQ(server.ask("delete memcachedlock:key"), "DELETED\r\n");
  EXPECT_TRUE(sim::is_within(time_to_loss(lock), 9'990ms, 10'010ms));
  EXPECT_EQ(recorder->count(Kind::lost), 1);
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_F(Restart, AnEpochThatSomebodyDeletedIsARestart) {
  const auto known = client();
  mcl::Lock holder(known, "key");
  holder.lock();
  ASSERT_EQ(server.ask("delete memcachedlock:^server"), "DELETED\r\n");
  EXPECT_FALSE(mcl::Lock(known, "other").try_lock());
  EXPECT_EQ(recorder->count(Kind::restart_seen), 1);
  EXPECT_TRUE(holder.extend());  // keeps its lock
  const auto token = holder.fencing_token();
  EXPECT_EQ(holder.release(), mcl::Release::released);
  mcl::Lock third(known, "third", unguarded);
  EXPECT_TRUE(third.try_lock());
  EXPECT_GT(third.fencing_token(), token);
}

TEST_F(Restart, AnUnansweredAcquireIsTakenAwayAgain) {
  const auto shared = client();
  warm_up(shared);  // so the next request is the acquire itself
  server.pause();
  EXPECT_THROW(lock_once(mcl::Lock(shared, "key")), mcl::Unavailable);
  server.resume();
  sim::sleep(10ms);
  EXPECT_NE(server.get("memcachedlock:key"), "");
  sim::sleep(20ms);
  EXPECT_TRUE(mcl::Lock(client(), "key").try_lock());
}

// Fault: all connections of a client wait for a hung server. Promise: a request that needs one more
// fails at its limit, and the error names the cause.
TEST_F(Restart, ConnectionsAreNeverMoreThanAllowed) {
  options.connections = 1;
  const auto shared = client();
  warm_up(shared);
  server.pause();
  int without_connection = 0;
  std::vector<std::jthread> threads;
  for (int i = 0; i < 35; ++i) {
    threads.emplace_back([&, key = "key" + std::to_string(i)] {
      const sim::Time begin = sim::now();
      mcl::Lock lock(shared, key);
      const auto text = message_of<mcl::Unavailable>([&] { lock.lock(); });
      if (text.find("ClientOptions::connections") == std::string::npos) return;
      ++without_connection;
      EXPECT_TRUE(sim::is_within(sim::now() - begin, 1s, 1'010ms));
    });
  }
  threads.clear();
  EXPECT_GE(without_connection, 2);  // 32 may share the connection of the first, as it fails
  server.resume();
  EXPECT_TRUE(mcl::Lock(shared, "another").try_lock());
}

TEST_F(Restart, AnUnprotectedLockIsEnteredAgainUnprotected) {
  server.stop();
  mcl::RLock lock(client(), "key", {.on_unavailable = mcl::OnUnavailable::proceed});
  lock.lock();
  lock.lock();
  EXPECT_FALSE(lock.extend());
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  EXPECT_THROW((void)lock.release(), std::system_error);
}

// Fault: a client learns of a restart only by the reply to an acquire. Promise: the acquire fails,
// and its entry is removed.
TEST_F(Restart, AnAcquireThatTheGuardRefusesIsTakenBack) {
  const auto known = client();
  warm_up(known);
  server.ask("flush_all");
  EXPECT_FALSE(mcl::Lock(known, "key").try_lock());
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_F(Restart, ProceedingNotifiesTheObserver) {
  server.stop();
  mcl::Lock lock(client(), "key", {.on_unavailable = mcl::OnUnavailable::proceed});
  EXPECT_TRUE(lock.try_lock());
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_FALSE(lock.fencing_token());
  EXPECT_EQ(recorder->count(Kind::proceeded_unlocked), 1);
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
}

}  // namespace
}  // namespace restart_test
