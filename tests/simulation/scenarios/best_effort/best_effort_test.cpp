// Best-effort mode on a directly addressed server.
#include "best_effort.hpp"

#include <deque>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/message_of.hpp"

namespace best_effort_test {
namespace {

using mcl::Release;
struct Conflict {};
constexpr auto no_token = mcl::FencingToken::unsupported();
constexpr mcl::Mode shared = mcl::Mode::shared;

TEST_F(BestEffort, UsesOnlyTheItemsOfItsLocks) {
  server.after_command = [](std::string_view command, std::string_view key) {
    EXPECT_EQ(key, "memcachedlock:key") << command;
  };
  mcl::Lock lock(client, "key", {.renew = true});
  lock.lock();
  const auto waiter = start_waiter();
  sim::sleep(45s);
  EXPECT_EQ(lock.release(), Release::released);
}

TEST_F(BestEffort, TheFirstLockTakesOneRoundTrip) {
  std::vector<std::string> commands;
  server.after_command = [&](std::string_view command, auto) { commands.emplace_back(command); };
  mcl::Lock lock(client, "key");
  lock.lock();
  server.after_command = nullptr;
  EXPECT_EQ(commands, (std::vector<std::string>{"add", "gets"}));
  EXPECT_EQ(events->round_trips(), 1);
}

TEST_F(BestEffort, HasNoRestartGuard) {
  mcl::Lock lock(client, "key");
  const auto lock_once = [&] { const std::lock_guard guard(lock); };
  lock_once();
  server.restart();
  EXPECT_LT(sim::time_of(lock_once), 10ms);
  server.ask("flush_all");
  EXPECT_LT(sim::time_of(lock_once), 10ms);
}

TEST_F(BestEffort, ARenewalReportsALossAndDoesNotReclaim) {
  mcl::Lock renewed(client, "key", {.renew = true});
  mcl::Lock extended(client, "other", {.renew = false});
  renewed.lock();
  extended.lock();
  server.restart();
  EXPECT_FALSE(extended.extend());
  sim::sleep(10'100ms);
  EXPECT_TRUE(renewed.lease().lost().stop_requested());
  EXPECT_EQ(record() + record("other"), "");
}

TEST_F(BestEffort, AReleaseReportsALoss) {
  mcl::Lock lock(client, "key");
  lock.lock();
  server.restart();
  EXPECT_EQ(lock.release(), Release::lost);

  lock.lock();
  const auto waiter = start_waiter();
  server.ask("delete memcachedlock:key");
  waiter.join();
  EXPECT_EQ(lock.release(), Release::lost);

  mcl::LockSet set(client, {"a", "b", "c"});
  set.lock();
  EXPECT_EQ(set.release(), Release::released);
  set.lock();
  server.ask("delete memcachedlock:b");
  EXPECT_EQ(set.release(), Release::lost);
}

TEST_F(BestEffort, AReleaseSucceedsIfTheNextHolderDeletesTheRecordBeforeItIsReadBack) {
  mcl::Lock lock(client, "key");
  lock.lock();
  const auto waiter = start_waiter();
  server.delay_after("append", 900ms);
  EXPECT_EQ(lock.release(), Release::released);
  EXPECT_EQ(record(), "");
}

TEST_F(BestEffort, AReleaseReportsTheLossOfALeaseThatAnInnerLockHasExposed) {
  mcl::RLock inner(client, "key");
  mcl::with_zlock<Conflict>(client, "key", [&] { inner.lock(); })();
  const auto waiter = start_waiter();
  EXPECT_TRUE(inner.extend());  // The holder now knows of the waiter.
  server.ask("delete memcachedlock:key");
  EXPECT_EQ(inner.release(), Release::lost);
}

TEST_F(BestEffort, AReleaseThatDoesNotReadFirstReportsNoFalseLoss) {
  std::optional<sim::Process> waiter;
  mcl::with_zlock<Conflict>(client, "key", [&] {
    waiter = start_waiter();
    sim::sleep(5s);
    server.delay_after("append", 900ms);
  })();
  EXPECT_EQ(record(), "");
  EXPECT_EQ(events->count(mcl::EventKind::lost), 0);
}

TEST_F(BestEffort, AStalledWriterThatWasOvertakenReportsTheLoss) {
  const sim::Process writer([&] {
    mcl::with_zlock<Conflict>(new_client(), "key", [] {
      sim::sleep(200ms);
      sim::this_process::pause(2s);
    })();
  });
  sim::sleep(10ms);
  start_waiter().join();
  writer.join();
  EXPECT_TRUE(contains(sim::standard_error(), "lost"));
}

TEST_F(BestEffort, ContentionCausesNoFalseLoss) {
  sim::faults = {.server_stall = 0.05, .shortest = 100us, .longest = 10ms};
  for (const mcl::Mode mode : {mcl::Mode::exclusive, shared}) {
    const auto work = [&] {
      mcl::Lock lock(new_client(), "key", {.mode = mode});
      for (int round = 0; round < 50; ++round) {
        lock.lock();
        sim::sleep(sim::between(10us, 1ms));
        EXPECT_EQ(lock.release(), Release::released);
      }
    };
    std::deque<sim::Process> processes;
    for (int index = 0; index < 6; ++index) processes.emplace_back(work);
  }
}

TEST_F(BestEffort, ARenewalByAppendStoresNoToken) {
  mcl::Lock lock(client, "key");
  lock.lock();
  const auto waiter = start_waiter();
  EXPECT_TRUE(lock.extend());
  EXPECT_TRUE(contains(record(), " ="));
  EXPECT_FALSE(contains(record(), " #"));
  EXPECT_EQ(lock.fencing_token(), no_token);
  lock.unlock();
}

TEST_F(BestEffort, OnlyTheDefaultMembersOfANamedOwnerGetAToken) {
  const mcl::LockOptions options{.owner = mcl::OwnerId::named("ann")};
  mcl::RLock first(client, "key", options);
  first.lock();
  EXPECT_EQ(first.fencing_token(), no_token);
  EXPECT_FALSE(contains(record(), " #"));
  sim::Process([&] {
    mcl::RLock second(mcl::MemcachedClient(server.address()), "key", options);
    second.lock();
    EXPECT_GT(second.fencing_token().epoch, 0U);
    sim::Process([&] {
      mcl::RLock third(new_client(), "key", options);
      third.lock();
      EXPECT_EQ(third.fencing_token(), no_token);
    }).join();
  }).join();
}

TEST_F(BestEffort, LeaseLostNamesNoToken) {
  const auto call = mcl::with_lock(client, "key", [] { sim::sleep(31s); }, {.renew = false});
  EXPECT_TRUE(contains(message_of<mcl::LeaseLost>(call), "\"key\" was lost"));
}

TEST_F(BestEffort, RejectsOptionsThatItCannotHonor) {
  const mcl::MemcachedClient three("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3", {.best_effort = true});
  for (const auto& options : {mcl::LockOptions{.majority = true},
                              mcl::LockOptions{.restart_guard = mcl::RestartGuard::strict}}) {
    const auto single = [&] { (void)mcl::Lock(three, "key", options); };
    const auto set = [&] { (void)mcl::LockSet(three, {"a", "b", "c"}, options); };
    EXPECT_TRUE(contains(message_of<mcl::InvalidOption>(single), "best-effort"));
    EXPECT_TRUE(contains(message_of<mcl::InvalidOption>(set), "best-effort"));
  }
}

TEST_F(BestEffort, AtLeastOutlastsTheLeaseAndTheProcess) {
  sim::Process([&] {
    EXPECT_TRUE(mcl::Lock(new_client(), "key", {.at_least = 2min}).try_lock());
  }).join();
  sim::sleep(119'900ms);
  EXPECT_FALSE(is_free());
  sim::sleep(5'300ms);
  EXPECT_TRUE(is_free());
}

TEST_F(BestEffort, TheTtlDoesNotDependOnTheServersClock) {
  for (const sim::Time skew : {-24h, 24h}) {
    sim::this_host().clock.wall = skew;
    mcl::Lock lock(client, "key", {.renew = false});
    lock.lock();
    sim::sleep(90s);
    EXPECT_NE(record(), "");
    sim::sleep(7s);
    EXPECT_EQ(record(), "");
  }
}

TEST_F(BestEffort, ALeaseThatStartsAsTheServerResumesHasOneHolder) {
  mcl::Lock lock(client, "key", {.timeout = 5s, .renew = false});
  for (int round = 0; round < 10; ++round) {
    server.pause(55s);
    sim::sleep(54'800ms);
    lock.lock();
    sim::sleep(4s);
    EXPECT_FALSE(is_free());
    EXPECT_EQ(lock.release(), Release::released);
  }
}

TEST_F(BestEffort, AnExpiryBeyondThirtyDaysIsAbsolute) {
  mcl::Lock lock(client, "key", {.timeout = 29 * 24h, .mode = shared});
  lock.lock();
  // A rewrite keeps the EXPIRY that it finds.
  const std::string value = "mcl2 1900000000" + record().substr(15);
  server.ask(fmt::format("set memcachedlock:key 0 0 {}\r\n{}", value.size(), value));
  EXPECT_TRUE(lock.extend());
  EXPECT_FALSE(is_free());
}

TEST_F(BestEffort, AClockThatIsTwoSecondsAheadShortensNoLeaseOfEitherMode) {
  for (const auto& holder : {client, mcl::MemcachedClient(server.address())}) {
    mcl::Lock lock(holder, "key", {.renew = false});
    for (int round = 0; round < 10; ++round) {
      sim::sleep(sim::between(100ms, 1s));
      lock.lock();
      sim::sleep(lock.remaining() - 10ms);
      EXPECT_FALSE(is_free(2s));
      lock.unlock();
    }
  }
}

TEST_F(BestEffort, IsNotHandedOverToADefaultClient) {
  mcl::Lock next(mcl::MemcachedClient(server.address()), "key");
  next.lock();  // The first contact would outlast the hold below.
  next.unlock();
  mcl::Lock lock(client, "key");
  std::jthread holder([&] {
    const std::lock_guard guard(lock);
    sim::sleep(20ms);
  });
  sim::sleep(5ms);
  server.after_command = [&](auto command, auto) {
    EXPECT_TRUE(command != "cas" || record().empty());
  };
  next.lock();
  server.after_command = nullptr;
}

TEST_F(BestEffort, ExcludesDefaultClientsOfTheSameProcess) {
  bool is_held = false;
  const auto work = [&](const mcl::MemcachedClient& own_client) {
    mcl::Lock lock(own_client, "key");
    for (int round = 0; round < 20; ++round) {
      lock.lock();
      EXPECT_FALSE(std::exchange(is_held, true));
      EXPECT_EQ(lock.fencing_token() == no_token, own_client.options().best_effort);
      sim::sleep(2ms);
      is_held = false;
      EXPECT_EQ(lock.release(), Release::released);
    }
  };
  const mcl::MemcachedClient default_client(server.address());
  std::deque<std::jthread> threads;
  for (const auto& own_client : {client, default_client, client, default_client})
    threads.emplace_back(work, own_client);
  threads.clear();
  EXPECT_LT(sim::now(), 1s);
}

TEST_F(BestEffort, ADefaultLockThatReentersItGetsNoToken) {
  mcl::RLock inner(mcl::MemcachedClient(server.address()), "key");
  mcl::with_zlock<Conflict>(client, "key", [&] {
    ASSERT_TRUE(inner.try_lock());
    EXPECT_EQ(inner.fencing_token(), no_token);
    server.ask("flush_all");
    EXPECT_FALSE(inner.extend());
    inner.unlock();
  })();
}

}  // namespace
}  // namespace best_effort_test
