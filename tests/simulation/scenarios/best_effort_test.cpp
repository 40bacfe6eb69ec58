// Best-effort mode, on a directly addressed server and behind a proxy with a failed node.
#include <deque>
#include <sstream>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace best_effort_test {
namespace {

using mcl::Release;
struct Conflict {};
constexpr auto no_token = mcl::FencingToken::unsupported();
constexpr mcl::Mode shared = mcl::Mode::shared;

class BestEffort : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address(), {.best_effort = true});
  }
  [[nodiscard]] std::string record(const std::string& key = "key") const {
    return server.get("memcachedlock:" + key);
  }
  /// Tries the lock in a new process whose wall clock is ahead by `skew`.
  [[nodiscard]] bool is_free(sim::Time skew = 0s) const {
    bool is_acquired = false;
    sim::Process([&] { is_acquired = mcl::Lock(new_client(), "key").try_lock(); }, {.wall = skew})
        .join();
    return is_acquired;
  }
  [[nodiscard]] sim::Process start_waiter() const {
    sim::Process waiter([this] { EXPECT_TRUE(mcl::Lock(new_client(), "key").try_lock_for(1min)); });
    sim::await([&] { return sim::waiters(server) == 1; });
    sim::sleep(10ms);
    return waiter;
  }

  sim::Server server;
  const std::shared_ptr<Recorder> events = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = events, .best_effort = true}};
};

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
  mcl::Lock extended(client, "other");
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
    mcl::Lock lock(client, "key");
    lock.lock();
    sim::sleep(30s);
    EXPECT_NE(record(), "");
    sim::sleep(7s);
    EXPECT_EQ(record(), "");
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
    mcl::Lock lock(holder, "key");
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

/// A proxy with two nodes. The second one stores the keys that start with "bad".
class BestEffortProxy : public BestEffort {
 protected:
  BestEffortProxy() {
    proxy.follow([this](std::string& request) { return respond(std::exchange(request, {})); });
  }
  [[nodiscard]] mcl::MemcachedClient proxy_client(unsigned connections = 8) const {
    return mcl::MemcachedClient(
        proxy.address(), {.connections = connections, .observer = events, .best_effort = true});
  }

  std::string respond(const std::string& request) {
    std::istringstream lines(request);
    std::string response;
    for (std::string command; std::getline(lines, command);) {
      const bool has_reply = !command.ends_with("noreply\r");
      const bool fails = time_to_fail && contains(command, failing_prefix);
      if (std::string value; !command.starts_with("get") && std::getline(lines, value))
        command += '\n' + value;
      command += '\n';
      if (fails) {
        if (!has_reply && !reports_noreply_errors) continue;
        ++failures;
        failed_batches += contains(command, ":good") ? 1 : 0;
        sim::sleep(*time_to_fail);
        response += "SERVER_ERROR backend failure\r\n";
      } else if (!has_reply && delays_writes) {
        delayed_writes.push_back(command);
      } else {
        response += server.ask(command);
      }
    }
    return response;
  }

  std::optional<sim::Time> time_to_fail;  // Set while the second node is dead or hung.
  std::string failing_prefix = "memcachedlock:bad";
  bool reports_noreply_errors = false;
  bool delays_writes = false;
  std::vector<std::string> delayed_writes;
  int failures = 0;
  int failed_batches = 0;
  // The proxy's unused upstream connections go here, so that they survive a restart of `server`.
  const sim::Server upstream;
  FaultProxy proxy{upstream.port()};
};

TEST_F(BestEffortProxy, AnOldCasIdDoesNotReleaseTheNextHolder) {
  mcl::Lock lock(proxy_client(), "key");
  lock.lock();
  server.restart();
  sim::Process([&] {
    mcl::Lock next(new_client(), "key");
    next.lock();
    sim::this_process::kill();
  }).join();
  sim::sleep(2s);
  EXPECT_EQ(lock.release(), Release::lost);
  EXPECT_FALSE(is_free());
}

// A waiter measures the lease from the delayed write, so the holder must not mistake that write
// for a later renewal.
TEST_F(BestEffortProxy, AWriteThatItsReadOvertookDoesNotCountAsTheNextRenewal) {
  mcl::Lock lock(proxy_client(), "key");
  lock.lock();
  delays_writes = true;
  EXPECT_THROW((void)lock.extend(), mcl::Error);
  delays_writes = false;
  server.ask(delayed_writes.front());
  const std::string after_delayed_write = record();
  sim::sleep(100ms);
  EXPECT_TRUE(lock.extend());
  EXPECT_NE(record(), after_delayed_write);
}

TEST_F(BestEffortProxy, AStrayErrorDoesNotFailTheNextRequest) {
  reports_noreply_errors = true;
  const auto proxied = proxy_client(1);
  mcl::Lock bad(proxied, "bad");
  bad.lock();
  bad.unlock();  // The first release of a process waits for its response.
  bad.lock();
  time_to_fail = 200ms;
  EXPECT_LT(sim::time_of([&] { bad.unlock(); }), 1ms);
  EXPECT_TRUE(mcl::Lock(proxied, "good").try_lock());
}

TEST_F(BestEffortProxy, AProbeThatHitsTheFailedNodeClosesTheBreaker) {
  const auto is_locked =
      mcl::with_zlock<Conflict>(proxy_client(), "good", [&] { return !record("good").empty(); });
  proxy.arm({.fault = FaultProxy::Fault::refuse});
  EXPECT_FALSE(is_locked());
  failing_prefix = "^ping";
  time_to_fail = 0s;
  proxy.heal();
  sim::sleep(1s);
  EXPECT_GT(failures, 0);
  EXPECT_TRUE(is_locked());
}

TEST_F(BestEffortProxy, AKeyOfAHungNodeFailsFastForAWhile) {
  mcl::Lock bad(proxy_client(), "bad");
  time_to_fail = 400ms;
  EXPECT_TRUE(contains(message_of<mcl::Unavailable>([&] { bad.lock(); }), "check the node"));
  sim::sleep(1'500ms);
  EXPECT_THROW(bad.lock(), mcl::Unavailable);
  EXPECT_EQ(failures, 1);  // Neither the second call nor a background removal has sent a request.
  time_to_fail.reset();
  sim::sleep(200ms);
  EXPECT_TRUE(bad.try_lock());
}

/// The parameter is how long the proxy takes to report the failure.
class BestEffortNode : public BestEffortProxy,
                       public testing::WithParamInterface<std::chrono::milliseconds> {
 protected:
  /// Acquires ten locks on each node.
  void hold_locks(const mcl::LockOptions& options) {
    for (int index = 0; index < 10; ++index) {
      bad_locks.emplace_back(proxied, fmt::format("bad{}", index), options).lock();
      good_locks.emplace_back(proxied, fmt::format("good{}", index), options).lock();
    }
  }

  const mcl::MemcachedClient proxied = proxy_client(2);
  std::deque<mcl::Lock> bad_locks;
  std::deque<mcl::Lock> good_locks;
};

TEST_P(BestEffortNode, FailsNoOtherThreadOfABatch) {
  const auto work = [&](const std::string& key) {
    mcl::Lock lock(proxied, key);
    for (int round = 0; round < 30; ++round) {
      if (key == "bad") {
        EXPECT_THROW(lock.lock(), mcl::Unavailable);
      } else {
        lock.lock();
        EXPECT_EQ(lock.release(), Release::released);
      }
      sim::sleep(1ms);
    }
  };
  time_to_fail = GetParam();
  std::deque<std::jthread> threads;
  for (int index = 0; index < 24; ++index) threads.emplace_back(work, fmt::format("good{}", index));
  sim::sleep(1ms);
  work("bad");
  threads.clear();
  EXPECT_LE(failed_batches, 1);
  EXPECT_LT(sim::now(), 2s);
}

TEST_P(BestEffortNode, FailsNoOtherAcquireOfAnEventLoop) {
  time_to_fail = GetParam();
  for (int round = 0; round < 2; ++round) {
    std::deque<mcl::Lock> locks;
    std::deque<event_loop::Acquire> acquires;
    constexpr std::size_t bad_index = 15;
    for (std::size_t index = 0; index < 20; ++index) {
      locks.emplace_back(proxied,
                         fmt::format("{}{}-{}", index == bad_index ? "bad" : "good", round, index));
      acquires.push_back(event_loop::acquire(locks.back()));
    }
    EXPECT_THROW(acquires[bad_index].get(), mcl::Unavailable);
    for (std::size_t index = 0; index < 20; ++index)
      EXPECT_TRUE(index == bad_index || acquires[index].get());
    EXPECT_LE(std::exchange(failed_batches, 0), round == 0 ? 2 : 0);
  }
}

TEST_P(BestEffortNode, StopsNoRenewalOnOtherNodes) {
  hold_locks({.renew = true});
  time_to_fail = GetParam();
  sim::sleep(70s);
  for (const auto& lock : good_locks) EXPECT_TRUE(lock.owns_lock());
  for (const auto& lock : bad_locks) EXPECT_FALSE(lock.owns_lock());
}

TEST_P(BestEffortNode, StopsNoRemovalOnOtherNodes) {
  hold_locks({});
  failing_prefix = "memcachedlock:";
  time_to_fail = 0s;
  bad_locks.clear();
  good_locks.clear();
  failing_prefix = "memcachedlock:bad";
  time_to_fail = GetParam();
  sim::sleep(1s + 20 * GetParam());
  for (int index = 0; index < 10; ++index) EXPECT_EQ(record(fmt::format("good{}", index)), "");
}

TEST_P(BestEffortNode, LetsASetExtendAndReleaseItsOtherKeys) {
  mcl::LockSet set(proxied, {"a", "bad", "good"});
  set.lock();
  sim::sleep(3s);  // The CAS ids are now too old, so the failing batch only reads.
  const std::string before = record("good");
  time_to_fail = GetParam();
  EXPECT_THROW((void)set.extend(), mcl::Unavailable);
  EXPECT_NE(record("good"), before);
  EXPECT_EQ(set.release(), Release::unavailable);
  sim::sleep(2s);
  EXPECT_EQ(record("a") + record("good"), "");
}

TEST_P(BestEffortNode, LetsAFailOpenSetLockItsOtherKeys) {
  const auto keys = [] { return std::vector<std::string>{"a", "bad", "good"}; };
  const auto call = mcl::with_zlock<Conflict>(proxied, keys, [&] {
    sim::sleep(100ms);
    EXPECT_NE(record("a"), "");
    EXPECT_NE(record("good"), "");
  });
  time_to_fail = GetParam();
  for (int round = 0; round < 2; ++round) {
    failed_batches = 0;
    EXPECT_LT(sim::time_of(call), 2s);
    EXPECT_EQ(failed_batches, round == 0 ? 1 : 0);
    sim::sleep(3s);
  }
}

INSTANTIATE_TEST_SUITE_P(, BestEffortNode, testing::Values(0ms, 400ms), [](const auto& setting) {
  return setting.param == 0ms ? "Dead" : "Hung";
});

}  // namespace
}  // namespace best_effort_test
