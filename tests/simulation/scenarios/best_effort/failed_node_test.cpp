// Best-effort mode behind a proxy with a failed node.
#include <array>
#include <deque>
#include <sstream>

#include "best_effort.hpp"
#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/message_of.hpp"

namespace failed_node_test {
namespace {

using mcl::Release;
struct Conflict {};

/// A proxy with three nodes. The second one stores the keys that start with "bad". The third one is
/// always down, and stores the keys that contain "dead".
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
    if (sim::now() < paused_until) sim::sleep(paused_until - sim::now());
    const sim::Time received_at = sim::now();
    for (std::string command; std::getline(lines, command);) {
      const bool has_reply = !command.ends_with("noreply\r");
      const bool fails = time_to_fail && contains(command, failing_prefix);
      if (std::string value; !command.starts_with("get") && std::getline(lines, value))
        command += '\n' + value;
      command += '\n';
      const bool is_probe = command.starts_with("cas") && contains(command, " 0 1 0 ");
      if (fails) {
        if (!has_reply && *time_to_fail > 0s) delayed_writes.push_back(command);
        if (!has_reply && !reports_noreply_errors) continue;
        ++(is_probe ? failed_probes : failures);
        failed_batches += contains(command, ":good") ? 1 : 0;
        sim::sleep(std::max<sim::Time>(received_at + *time_to_fail - sim::now(), 0s));
        response += "SERVER_ERROR backend failure\r\n";
      } else if (contains(command.substr(0, command.find('\n')), "dead")) {
        if (has_reply) response += "SERVER_ERROR backend failure\r\n";
      } else if (is_probe && is_out_of_tiny_items) {
        response += "SERVER_ERROR out of memory storing object\r\n";
      } else if (!has_reply && delays_writes) {
        delayed_writes.push_back(command);
      } else {
        response += server.ask(command);
      }
    }
    return response;
  }

  /// A hung node executes the writes that it has received, although the proxy gave up on them.
  void recover() {
    time_to_fail.reset();
    for (const std::string& write : std::exchange(delayed_writes, {})) server.ask(write);
  }
  [[nodiscard]] bool runs_locked(const mcl::MemcachedClient& proxied,
                                 const std::string& key) const {
    return mcl::with_zlock<Conflict>(proxied, key, [&] { return !record(key).empty(); })();
  }

  std::optional<sim::Time> time_to_fail;  // Set while the second node is dead or hung.
  sim::Time paused_until{};
  std::string failing_prefix = "memcachedlock:bad";
  bool reports_noreply_errors = false;
  bool delays_writes = false;
  bool is_out_of_tiny_items = false;
  std::vector<std::string> delayed_writes;
  int failures = 0;
  int failed_probes = 0;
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
  recover();
  sim::sleep(1s);
  EXPECT_TRUE(bad.try_lock());
}

TEST_F(BestEffortProxy, AHungNodeIsNotMistakenForAConnectTimeout) {
  const auto proxied = proxy_client();
  time_to_fail = 3s;
  mcl::Lock bad(proxied, "bad");
  const auto lock_bad_key = [&] { EXPECT_THROW(bad.lock(), mcl::Unavailable); };
  const std::jthread caller([&] { EXPECT_LT(sim::time_of(lock_bad_key), 1200ms); });
  for (int count = 0; count < 8; ++count) {
    sim::sleep(100ms);
    EXPECT_TRUE(runs_locked(proxied, "good"));
  }
}

TEST_F(BestEffortProxy, AStrayErrorDoesNotMakeAHealthyReleaseLost) {
  reports_noreply_errors = true;
  const auto proxied = proxy_client(1);
  mcl::Lock good(proxied, "good");
  mcl::Lock bad(proxied, "bad");
  for (const sim::Time latency : {0ms, 450ms, 0ms}) {
    for (int round = 0; round < 2; ++round) EXPECT_TRUE(runs_locked(proxied, "warm"));
    good.lock();
    bad.lock();
    time_to_fail = latency;
    EXPECT_LT(sim::time_of([&] { bad.unlock(); }), 200us);
    EXPECT_EQ(good.release(), Release::released);
    recover();
    sim::sleep(5s);
  }
}

TEST_F(BestEffortProxy, AnErrorThatMayBeStrayIsRetriedOnlyOnce) {
  const auto proxied = proxy_client();
  EXPECT_TRUE(runs_locked(proxied, "warm"));
  std::deque<std::jthread> threads;
  for (int index = 0; index < 6; ++index)
    threads.emplace_back([&, index] { EXPECT_TRUE(runs_locked(proxied, std::to_string(index))); });
  threads.clear();
  time_to_fail = 400ms;
  EXPECT_LT(sim::time_of([&] { EXPECT_FALSE(runs_locked(proxied, "bad")); }), 900ms);
}

TEST_F(BestEffortProxy, AReleaseWaitsDuringAFailureAndOnAConnectionOpenedThen) {
  const auto proxied = proxy_client();
  const auto unlock_waits = [&] {
    mcl::Lock lock(proxied, "good");
    lock.lock();
    return sim::time_of([&] { lock.unlock(); }) >= 200us;
  };
  mcl::Lock renewed(proxied, "bad", {.timeout = 3s, .renew = true});
  renewed.lock();
  (void)unlock_waits();
  time_to_fail = 0s;
  sim::sleep(1'500ms);  // Only a background connection fails.
  EXPECT_TRUE(unlock_waits());
  renewed.unlock();
  EXPECT_TRUE(unlock_waits());
  recover();
  sim::sleep(3s);
  EXPECT_TRUE(unlock_waits());
  EXPECT_FALSE(unlock_waits());
}

TEST_F(BestEffortProxy, OnlyAFailOpenCallSkipsAnUnknownKeyAndOnlyForAHungNode) {
  const auto proxied = proxy_client();
  time_to_fail = 0s;
  EXPECT_FALSE(runs_locked(proxied, "bad"));
  EXPECT_FALSE(runs_locked(proxied, "bad"));
  EXPECT_EQ(failures, 1);
  EXPECT_THROW((void)mcl::Lock(proxied, "bad").try_lock(), mcl::Unavailable);
  EXPECT_EQ(failures, 2);
  EXPECT_TRUE(runs_locked(proxied, "good1"));

  time_to_fail = 400ms;
  sim::sleep(10s);
  EXPECT_TRUE(mcl::Lock(proxied, "good2").try_lock());
  EXPECT_TRUE(runs_locked(proxied, "good2"));
  EXPECT_FALSE(runs_locked(proxied, "good3"));
  sim::sleep(1s);
  EXPECT_TRUE(runs_locked(proxied, "good3"));
}

TEST_F(BestEffortProxy, AWaiterKeepsItsPlaceWhenAnotherNodeHangs) {
  mcl::Lock holder(client, "key");
  holder.lock();
  const sim::Process waiter([&] {
    const auto proxied = proxy_client();
    const std::jthread other([&] {
      sim::sleep(100ms);
      time_to_fail = 400ms;
      EXPECT_FALSE(runs_locked(proxied, "bad"));
    });
    mcl::with_zlock<Conflict>(proxied, "key", [] { EXPECT_GT(sim::now(), 2s); })();
  });
  sim::sleep(2s);
  holder.unlock();
}

TEST_F(BestEffortProxy, TheKeysOfASecondHungNodeDoNotTimeOutOneByOne) {
  const auto proxied = proxy_client();
  time_to_fail = 400ms;
  EXPECT_FALSE(runs_locked(proxied, "bad"));
  for (int index = 0; index < 10; ++index)
    EXPECT_TRUE(mcl::Lock(proxied, fmt::format("b{}", index)).try_lock());
  failing_prefix = "memcachedlock:b";
  for (int index = 0; index < 10; ++index)
    EXPECT_FALSE(runs_locked(proxied, fmt::format("b{}", index)));
  EXPECT_EQ(failures, 2);
}

TEST_F(BestEffortProxy, AShortLeaseDoesNotWaitForAProbe) {
  const auto proxied = proxy_client();
  mcl::Lock good(proxied, "good", {.timeout = 300ms, .renew = true});
  good.lock();
  time_to_fail = 400ms;
  for (int index = 0; index < 200; ++index) {
    EXPECT_FALSE(runs_locked(proxied, fmt::format("bad{}", index)));
    sim::sleep(5ms);
  }
  EXPECT_TRUE(good.owns_lock());
}

TEST_F(BestEffortProxy, AnExitRemovesHealthyEntriesWithoutAProbe) {
  sim::Process([&] {
    const auto proxied = proxy_client();
    mcl::LockSet set(proxied, {"a", "bad", "good"});
    set.lock();
    time_to_fail = 0s;
    EXPECT_FALSE(runs_locked(proxied, "bad2"));
    sim::sleep(5ms);  // The probe is now between two rounds.
    EXPECT_EQ(set.release(), Release::unavailable);
  }).join();
  EXPECT_EQ(record("a") + record("good"), "");
}

TEST_F(BestEffortProxy, ADeadNodeDoesNotCancelTheRemovalsOfADestroyedClient) {
  {
    mcl::Lock lock(proxy_client(), "bad");
    lock.lock();
    lock.unlock();  // The first release of a process waits for its response.
    lock.lock();
    time_to_fail = 0s;
    lock.unlock();
  }
  sim::sleep(1s);
  EXPECT_NE(record("bad"), "");
  recover();
  sim::sleep(2s);
  EXPECT_EQ(record("bad"), "");
}

TEST_F(BestEffortProxy, AnOldFailureRejectsNoFailClosedCall) {
  const auto proxied = proxy_client();
  time_to_fail = 400ms;
  for (const char* key : {"bad1", "bad2"}) EXPECT_FALSE(runs_locked(proxied, key));
  sim::sleep(5s);
  EXPECT_FALSE(runs_locked(proxied, "bad3"));
  sim::sleep(2s);
  failing_prefix = "memcachedlock:bad3";
  EXPECT_TRUE(mcl::Lock(proxied, "bad2").try_lock());
}

TEST_F(BestEffortProxy, AHealthyKeyStaysHealthyInAFailedBatch) {
  const auto proxied = proxy_client();
  mcl::LockSet set(proxied, {"a", "bad", "good"});
  set.lock();
  time_to_fail = 400ms;
  EXPECT_FALSE(runs_locked(proxied, "bad2"));
  EXPECT_TRUE(mcl::inspect(proxied, "good"));
  EXPECT_EQ(set.release(), Release::unavailable);
  EXPECT_TRUE(runs_locked(proxied, "good"));
  EXPECT_EQ(events->count(mcl::EventKind::proceeded_unlocked), 1);
}

TEST_F(BestEffortProxy, RenewalsDoNotRepeatAFailedBatch) {
  mcl::LockSet set(proxy_client(), {"a", "bad", "good"}, {.timeout = 1'400ms, .renew = true});
  set.lock();
  time_to_fail = 100ms;
  sim::sleep(1s);
  EXPECT_EQ(failures, 1);
}

TEST_F(BestEffortProxy, BackgroundWorkReportsOnlyTheKeysThatHaveFailed) {
  const auto proxied = proxy_client();
  EXPECT_TRUE(runs_locked(proxied, "warm"));
  mcl::Lock good(proxied, "good", {.renew = true});
  good.lock();
  mcl::with_zlock<Conflict>(proxied, "bad", [&] { time_to_fail = 0s; })();
  sim::sleep(15s);
  EXPECT_EQ(events->count(mcl::EventKind::unavailable), 1);
}

TEST_F(BestEffortProxy, AProbeHasABoundedSizeAndEndsAfterTheRecovery) {
  sim::Process([&] {
    const int threads_left = sim::this_host().threads_left;
    const auto proxied = proxy_client();
    time_to_fail = 400ms;
    EXPECT_FALSE(runs_locked(proxied, "bad"));
    sim::await([&] { return failed_probes == 1; });
    for (int index = 0; index < 1'100; ++index)
      EXPECT_FALSE(runs_locked(proxied, fmt::format("bad{}", index)));
    sim::sleep(1s);
    EXPECT_NEAR(failed_probes, 1'024, 5);
    recover();
    sim::sleep(30s);
    EXPECT_EQ(sim::this_host().threads_left, threads_left);
  }).join();
}

TEST_F(BestEffortProxy, TheRemovalsForADeadNodeHaveABoundedRate) {
  const auto proxied = proxy_client();
  time_to_fail = 0s;
  for (int index = 0; index < 1'500; ++index)
    EXPECT_FALSE(runs_locked(proxied, fmt::format("bad{}", index)));
  sim::sleep(1s);
  failures = failed_probes = 0;
  EXPECT_TRUE(runs_locked(proxied, "good"));  // A healthy key is not a sign of recovery.
  sim::sleep(1s);
  EXPECT_EQ(failures, 0);
  EXPECT_LT(failed_probes, 100);
}

TEST_F(BestEffortProxy, AFullNodeKeepsItsLocksWhenAnotherNodeDies) {
  const auto proxied = proxy_client();
  mcl::Lock good(proxied, "good", {.renew = true});
  good.lock();
  is_out_of_tiny_items = true;
  time_to_fail = 0s;
  EXPECT_FALSE(runs_locked(proxied, "bad"));
  sim::sleep(40s);
  EXPECT_TRUE(good.owns_lock());
}

TEST_F(BestEffortProxy, APauseOfTheProxyDoesNotMakeADeadNodeHung) {
  const auto proxied = proxy_client();
  std::deque<std::jthread> threads;
  int next_key = 0;
  for (int index = 0; index < 4; ++index) {
    threads.emplace_back([&](const std::stop_token& stop) {
      for (; !stop.stop_requested(); sim::sleep(sim::between(20ms, 60ms))) {
        const int number = next_key++;
        EXPECT_FALSE(runs_locked(proxied, fmt::format("dead{}", number)));
        EXPECT_TRUE(runs_locked(proxied, fmt::format("good{}", number)));
      }
    });
  }
  sim::sleep(2s);
  for (const sim::Time pause : {70ms, 70ms, 200ms, 70ms, 200ms}) {
    paused_until = sim::now() + pause;
    sim::sleep(1s);
  }
  threads.clear();
}

TEST_F(BestEffortProxy, AHungNodeIsDetectedBesideADeadOne) {
  for (const sim::Time proxy_timeout : {50ms, 400ms}) {
    sim::Process([&] {
      const auto proxied = proxy_client();
      EXPECT_FALSE(runs_locked(proxied, "dead"));
      sim::sleep(1s);
      time_to_fail = proxy_timeout;
      const sim::Time detected_by =
          sim::now() + (proxy_timeout < 250ms ? 3 * proxy_timeout + 100ms : 1ms);
      for (int index = 0; index < 150; ++index, sim::sleep(20ms)) {
        const bool may_block = sim::now() < detected_by;
        const sim::Time latency = sim::time_of([&] {
          // In a probe, the keys of the dead node come before and after those of the hung node.
          for (const char* prefix : {"bad", "a-dead", "dead"})
            EXPECT_FALSE(runs_locked(proxied, fmt::format("{}{}", prefix, index)));
        });
        EXPECT_TRUE(may_block || latency < 10ms) << index;
      }
      sim::this_process::kill();
    }).join();
  }
}

TEST_F(BestEffortProxy, TheProbeConfirmsASlowErrorWithoutAnotherCall) {
  const auto proxied = proxy_client();
  EXPECT_FALSE(runs_locked(proxied, "dead"));
  sim::sleep(1s);
  time_to_fail = 100ms;
  EXPECT_FALSE(runs_locked(proxied, "bad"));
  sim::sleep(300ms);
  EXPECT_FALSE(runs_locked(proxied, "bad2"));
  EXPECT_EQ(failures, 1);
}

TEST_F(BestEffortProxy, AnErrorThatAgreesWithTheProbeNeedsNoConfirmation) {
  const auto proxied = proxy_client();
  time_to_fail = 0s;
  EXPECT_FALSE(runs_locked(proxied, "bad"));
  sim::sleep(1s);
  for (int call = 0; call < 2; ++call) EXPECT_FALSE(runs_locked(proxied, "bad2"));
  EXPECT_EQ(failures, 2);

  time_to_fail = 400ms;
  sim::sleep(3s);
  for (int call = 0; call < 10; ++call) {
    mcl::Lock lock(proxied, fmt::format("bad-{}", call / 2));
    EXPECT_THROW(lock.lock(), mcl::Unavailable);
  }
  EXPECT_EQ(failures, 7);
}

TEST_F(BestEffortProxy, AHungNodeStaysHungWhileHealthyKeysAreProbed) {
  const auto proxied = proxy_client();
  time_to_fail = 50ms;
  EXPECT_FALSE(runs_locked(proxied, "bad"));
  // These keys precede "bad" in a probe, so the slow response is a healthy one.
  for (int index = 0; index < 300; ++index, sim::sleep(10ms))
    EXPECT_FALSE(runs_locked(proxied, fmt::format("a{}", index)));
  EXPECT_LE(failed_probes, 11);  // No error needed a confirmation.
}

TEST_F(BestEffortProxy, TheRemovalsForARecoveredNodeDoNotWaitForADeadOne) {
  const auto proxied = proxy_client();
  std::deque<mcl::Lock> locks;
  for (int index = 0; index < 100; ++index)
    locks.emplace_back(proxied, fmt::format("bad{}", index)).lock();
  time_to_fail = 0s;
  locks.clear();
  sim::sleep(1s);
  for (int index = 0; index < 20; ++index)
    EXPECT_FALSE(runs_locked(proxied, fmt::format("dead{}", index)));
  sim::sleep(2s);
  recover();
  sim::sleep(2s);
  for (int index = 0; index < 100; ++index) EXPECT_EQ(record(fmt::format("bad{}", index)), "");
}

TEST_F(BestEffortProxy, AFailedReleaseIsRetestedAmongManyFailedAcquires) {
  const auto proxied = proxy_client();
  mcl::Lock lock(proxied, "bad");
  lock.lock();
  time_to_fail = 0s;
  lock.unlock();
  for (int index = 0; index < 1'000; ++index)
    EXPECT_FALSE(runs_locked(proxied, fmt::format("dead{}", index)));
  sim::sleep(2s);
  recover();
  sim::sleep(1500ms);
  EXPECT_EQ(record("bad"), "");
}

TEST_F(BestEffortProxy, AHungNodeDoesNotKeepTheContendedKeysOfASetLocked) {
  for (const bool is_failure_known : {false, true}) {
    const auto proxied = proxy_client();
    mcl::LockSet set(proxied, {"a1", "a2", fmt::format("bad-{}", is_failure_known)});
    set.lock();
    sim::Time acquired_at{};
    std::deque<sim::Process> waiters;
    for (const char* key : {"a1", "a2"}) {
      waiters.emplace_back(
          [&, key] { mcl::with_lock(new_client(), key, [&] { acquired_at = sim::now(); })(); });
    }
    sim::sleep(50ms);
    EXPECT_TRUE(set.extend());
    time_to_fail = 400ms;
    EXPECT_FALSE(is_failure_known && runs_locked(proxied, "bad"));

    const sim::Time released_at = sim::now();
    EXPECT_EQ(set.release(), Release::unavailable);
    waiters.clear();
    EXPECT_LT(acquired_at - released_at, is_failure_known ? 20ms : 420ms);
    recover();
  }
}

TEST_F(BestEffortProxy, ASetRemovesTheEntryThatItOverwroteInAFailedBatch) {
  const auto proxied = proxy_client();
  EXPECT_TRUE(runs_locked(proxied, "warm"));
  mcl::LockSet set(proxied, {"bad", "good"});
  set.lock();
  const std::array<std::pair<std::string, std::string>, 2> released{
      {{"bad", record("bad")}, {"good", record("good")}}};
  set.unlock();
  sim::sleep(2s);
  // The released entries are still stored, as after a stall.
  for (const auto& [key, value] : released)
    server.ask(fmt::format("set memcachedlock:{} 0 0 {}\r\n{}", key, value.size(), value));
  proxy.follow([&](std::string& request) {
    if (contains(request, "cas memcachedlock:good")) time_to_fail = 0s;
    return respond(std::exchange(request, {}));
  });

  EXPECT_THROW(set.lock(), mcl::Unavailable);
  sim::sleep(5s);
  EXPECT_EQ(record("good"), "");
}

TEST_F(BestEffortProxy, ContentionIsNotReportedAsAnUnresponsiveServer) {
  const sim::Process holder([&] {
    mcl::Lock lock(new_client(), "key", {.renew = true});
    const std::lock_guard held(lock);
    sim::sleep(1min);
  });
  sim::sleep(1s);
  const auto proxied = proxy_client();
  const std::jthread first_waiter(
      [&] { EXPECT_TRUE(mcl::Lock(proxied, "key").try_lock_for(2min)); });
  mcl::Lock lock(proxied, "key", {.max_wait = 70ms});
  const auto expect_contention = [&] {
    for (int round = 0; round < 50; ++round)
      EXPECT_TRUE(contains(message_of<mcl::TimedOut>([&] { lock.lock(); }), "find the holder"));
  };
  sim::sleep(5s);
  for (int round = 0; round < 3; ++round) {
    EXPECT_THROW((void)mcl::Lock(proxied, "dead").try_lock(), mcl::Unavailable);
    expect_contention();
  }
  sim::faults.latency = 24ms;  // A round trip takes 48 to 96 ms.
  sim::sleep(5s);
  for (int round = 0; round < 5; ++round) expect_contention();
}

/// The parameters are the number of keys and the duration of the node's stall in milliseconds.
class StalledNode : public BestEffortProxy,
                    public testing::WithParamInterface<std::tuple<int, int>> {};

// Four threads serve 100 requests per second. Every tenth request is for a hot, healthy key.
TEST_P(StalledNode, StallsNoServiceAndBlocksNoKey) {
  const int key_count = std::get<0>(GetParam());
  const sim::Time stalls_at = sim::now() + 200ms;
  const sim::Time recovers_at = stalls_at + 1ms * std::get<1>(GetParam());
  const auto proxied = proxy_client();
  int next_request = 0;
  const auto serve = [&] {
    while (sim::now() < recovers_at + 3s) {
      const int request = next_request++;
      const sim::Time arrival = stalls_at - 200ms + request * 10ms;
      sim::sleep(std::max<sim::Time>(arrival - sim::now(), 0s));
      const int number = request % key_count;
      const bool is_hot = request % 10 == 0;
      const std::string key =
          is_hot ? "hot" : fmt::format("{}{}", number % 3 == 0 ? "bad" : "good", number);
      const bool must_lock =
          arrival > recovers_at + 2'500ms || (is_hot && arrival > stalls_at + 1'500ms);
      EXPECT_TRUE(runs_locked(proxied, key) || !must_lock) << key;
      EXPECT_LT(sim::now() - arrival,
                arrival > stalls_at + 2s && arrival < recovers_at ? 10ms : 1'300ms)
          << key;
    }
  };
  std::deque<std::jthread> threads;
  for (int index = 0; index < 4; ++index) threads.emplace_back(serve);
  sim::sleep(stalls_at - sim::now());
  time_to_fail = 400ms;
  threads.emplace_back([&] {
    try {
      (void)mcl::Lock(proxied, "bad").try_lock();
    } catch (const mcl::Unavailable&) {
      sim::sleep(recovers_at + 1'500ms - sim::now());
      EXPECT_EQ(record("bad"), "");
    }
  });
  sim::sleep(std::max<sim::Time>(recovers_at - sim::now(), 0s));
  recover();
}

INSTANTIATE_TEST_SUITE_P(, StalledNode,
                         testing::Combine(testing::Values(7, 10'000),
                                          testing::Values(0, 100, 350, 450, 600, 1'000, 2'000,
                                                          3'700, 10'000)));

TEST_F(BestEffortProxy, AWaitForAKeyOnADeadNodeHidesNoDeadlock) {
  const auto proxied = proxy_client();
  mcl::Lock other(new_client(), "bad");
  const std::lock_guard held(other);
  const std::jthread waiter([&](const std::stop_token& stop) {
    mcl::Lock lock(proxied, "bad", {.timeout = 1s, .on_unavailable = mcl::OnUnavailable::retry});
    EXPECT_THROW(mcl::with_lock(proxied, "good1", [&] { lock.lock(stop); })(), mcl::Cancelled);
  });
  sim::sleep(2s);
  time_to_fail = 0s;

  const auto inner = mcl::with_zlock<Conflict>(proxied, "good2", [] {}, {.timeout = 5s});
  EXPECT_TRUE(sim::is_within(sim::time_of(mcl::with_lock(proxied, "good2", inner)), 5s, 6'100ms));
}

TEST_F(BestEffortProxy, DeadlockChecksLeaveOutTheItemsOfASecondFailedNode) {
  const auto proxied = proxy_client();
  EXPECT_FALSE(runs_locked(proxied, "dead"));
  mcl::Lock other(new_client(), "good2");
  const std::lock_guard held(other);
  const std::jthread waiter([&](const std::stop_token& stop) {
    mcl::Lock lock(proxied, "good2", {.timeout = 1s});
    EXPECT_THROW(mcl::with_lock(proxied, "good1", [&] { lock.lock(stop); })(), mcl::Cancelled);
  });
  sim::sleep(5s);
  failing_prefix = "memcachedlock:^waits";
  time_to_fail = 0s;
  sim::sleep(5s);

  EXPECT_GT(std::exchange(failures, 0), 0);
  sim::sleep(5s);
  EXPECT_EQ(failures, 0);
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

TEST_P(BestEffortNode, LeavesTheDeadlockChecksBatched) {
  const auto many = proxy_client();
  mcl::Lock job(many, "good/job");
  job.lock();
  std::deque<std::jthread> waiters;
  for (int number = 0; number < 100; ++number) {
    waiters.emplace_back([&, number] {
      const auto inner = mcl::with_zlock<Conflict>(many, "good/job", [] {}, {.timeout = 1min});
      mcl::with_lock(many, fmt::format("good/{}", number), inner)();
    });
  }
  sim::sleep(2s);
  time_to_fail = GetParam();
  EXPECT_FALSE(runs_locked(many, "bad"));
  sim::this_host().lag = 10ms;
  sim::sleep(5s);

  const auto nest = [&](const std::string& outer, const std::string& inner) {
    mcl::Lock lock(many, outer);
    const std::lock_guard guard(lock);
    sim::sleep(100ms);
    (void)runs_locked(many, inner);
  };
  const auto deadlock = [&] {
    const std::jthread other([&] { nest("good/a", "good/b"); });
    nest("good/b", "good/a");
  };
  EXPECT_TRUE(sim::is_within(sim::time_of(deadlock), 200ms, 1s));
  job.unlock();
}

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

TEST_P(BestEffortNode, LeavesTheOtherRenewalsBatched) {
  for (int index = 0; index < 300; ++index) {
    const bool is_bad = index % 3 == 0;
    (is_bad ? bad_locks : good_locks)
        .emplace_back(proxied, fmt::format("{}{}", is_bad ? "bad" : "good", index),
                      mcl::LockOptions{.timeout = 4s, .renew = true})
        .lock();
  }
  sim::faults.latency = 5ms;
  time_to_fail = GetParam();
  sim::sleep(8s);
  for (const auto& lock : good_locks) EXPECT_TRUE(lock.owns_lock());
  EXPECT_GT(events->count(mcl::EventKind::unavailable), 100);
  recover();
}

TEST_P(BestEffortNode, IsLoggedAsRecoveredOnlyWhenItHasRecovered) {
  const mcl::MemcachedClient logging(proxy.address(), {.best_effort = true});
  time_to_fail = GetParam();
  EXPECT_FALSE(runs_locked(logging, "bad"));
  sim::sleep(2min);
  EXPECT_LT(failed_probes, 500);
  EXPECT_TRUE(mcl::Lock(logging, "good").try_lock());
  EXPECT_FALSE(contains(sim::standard_error(), "has recovered"));
  recover();
  sim::sleep(3s);
  EXPECT_TRUE(runs_locked(logging, "good"));
  EXPECT_TRUE(contains(sim::standard_error(), "has recovered; calls that ran unlocked: 1"));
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
  int round = 0;
  const auto keys = [] { return std::vector<std::string>{"a", "bad", "good"}; };
  const auto call = mcl::with_zlock<Conflict>(proxied, keys, [&] {
    sim::sleep(100ms);
    // While a node hangs, a key is locked only once a probe has found it healthy.
    if (round == 0 && GetParam() > 0s) return;
    EXPECT_NE(record("a"), "");
    EXPECT_NE(record("good"), "");
  });
  time_to_fail = GetParam();
  for (; round < 2; ++round) {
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
}  // namespace failed_node_test
