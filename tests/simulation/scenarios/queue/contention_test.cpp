// The round trips that sets, guards and semaphores take under contention.
#include <algorithm>
#include <deque>
#include <memcachedlock/transaction.hpp>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace contention_test {
namespace {

using Client = mcl::MemcachedClient;
using Keys = std::vector<std::string>;

/// Counts the round trips of the scenario's own thread, and the losses of all threads.
struct RoundTrips final : mcl::Observer {
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::acquired) since_last_key = 0;
    if (event.kind == mcl::EventKind::lost) ++losses;
  }
  void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*time*/) override {
    if (std::this_thread::get_id() != thread) return;
    ++total;
    ++since_last_key;
  }

  std::thread::id thread = std::this_thread::get_id();
  int losses = 0;
  int total = 0;
  int since_last_key = 0;
};

Keys numbered_keys(int count) {
  Keys keys(static_cast<std::size_t>(count));
  for (std::string& key : keys) key = std::to_string(--count);
  return keys;
}

/// The parameter is `best_effort`.
class Contended : public testing::TestWithParam<bool> {
 protected:
  Contended() {
    lock_once(mcl::Lock(client, "first"));
    sim::sleep(2s);
    lock_once(mcl::Lock(client, "first"));
  }

  [[nodiscard]] Client new_client(std::shared_ptr<mcl::Observer> observer = {}) const {
    return Client(server.address(), {.observer = std::move(observer), .best_effort = GetParam()});
  }
  /// Returns when another process holds the key or waits for it.
  void lock_elsewhere(const std::string& key, sim::Time hold) {
    others.emplace_back([this, key, hold] {
      mcl::Lock lock(new_client(), key);
      const std::lock_guard guard(lock);
      ++acquired_elsewhere;
      sim::sleep(hold);
    });
    sim::sleep(20ms);
  }
  [[nodiscard]] int round_trips_of(const std::function<void()>& call) const {
    round_trips->total = 0;
    call();
    return round_trips->total;
  }
  /// A best-effort release reads a contended record first.
  [[nodiscard]] static int round_trips_of_release() { return GetParam() ? 2 : 1; }

  sim::Server server;
  const std::shared_ptr<RoundTrips> round_trips = std::make_shared<RoundTrips>();
  const Client client = new_client(round_trips);
  int acquired_elsewhere = 0;
  std::deque<sim::Process> others;
};

TEST_P(Contended, SetExtendsItsLeasesOnlyAfterALongWait) {
  const auto keys = [] { return Keys{"a", "b"}; };
  const auto check = [&](const mcl::Lease& lease) {
    EXPECT_GT(lease.remaining(), 29'690ms);
    return round_trips->since_last_key > 0;
  };
  for (const sim::Time hold : {100ms, 600ms}) {
    lock_elsewhere("b", hold);
    EXPECT_EQ(mcl::with_lock(client, keys, check)(), hold == 600ms || GetParam());
    lock_elsewhere("b", hold);
    EXPECT_EQ(mcl::with_zlock<Conflict>(client, keys, check)(), hold == 600ms || GetParam());
  }
  lock_elsewhere("b", 100ms);
  mcl::with_zlock<Conflict>(client, keys, [&] { EXPECT_EQ(round_trips->since_last_key, 0); })();
}

TEST_P(Contended, SetWithALongLeaseNoticesAKeyThatWasEvictedDuringItsWait) {
  lock_elsewhere("b", 400ms);
  const std::jthread evicting([&] {
    sim::sleep(100ms);
    (void)server.ask("delete memcachedlock:a");
  });
  mcl::LockSet set(client, {"a", "b"}, {.timeout = 1h});
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
}

TEST_P(Contended, SetWithProvisionalLeasesNoticesAKeyThatWasEvictedDuringItsWait) {
  lock_elsewhere("b", 7s);
  const std::jthread evicting([&] {
    sim::sleep(6900ms);
    (void)server.ask("delete memcachedlock:a");
  });
  const auto keys = [] { return Keys{"a", "b"}; };
  mcl::with_zlock<Conflict>(client, keys, [&] { EXPECT_NE(server.get("memcachedlock:a"), ""); })();
}

TEST_P(Contended, SetExtendsItsLeasesIfItsWaitEndsWithASlowRoundTrip) {
  lock_elsewhere("b", 1200ms);
  server.lets_pass = [&, host = &sim::this_host(),
                      is_slow = true](const sim::Host& sender) mutable {
    const bool is_granted = contains(server.get("memcachedlock:b"), " -");
    if (&sender == host && is_granted && std::exchange(is_slow, false)) sim::sleep(600ms);
    return true;
  };
  mcl::LockSet set(client, {"a", "b"});
  const std::lock_guard guard(set);
  EXPECT_GT(set.remaining(), 29'690ms);
}

TEST_P(Contended, SetExtendsALeaseThatMaxHoldHasShortenedDuringItsWait) {
  for (sim::Time hold = 205ms; hold < 230ms; hold += 2ms) {
    lock_elsewhere("b", hold);
    mcl::LockSet set(client, {"a", "b"}, {.timeout = 600ms, .renew = true, .max_hold = 700ms});
    const std::lock_guard guard(set);
    EXPECT_GT(set.remaining(), 590ms);
  }
}

TEST_P(Contended, SetThatWaitedLengthensAReenteredLease) {
  lock_elsewhere("b", 30ms);
  mcl::RLock outer(client, "a", {.timeout = 10s, .renew = false});
  const std::lock_guard guard(outer);
  mcl::with_rlock(
      client,
      [] {
        return Keys{"a", "b"};
      },
      [&] { EXPECT_GT(outer.remaining(), 29s); }, {.renew = false})();
}

TEST_P(Contended, KeysThatAreFreeAgainTakeOneRoundTrip) {
  for (const std::string& key : numbered_keys(3)) {
    lock_elsewhere(key, 30ms);
    lock_once(mcl::Lock(client, key));
  }
  mcl::Lock lock(client, "0");
  EXPECT_EQ(round_trips_of([&] { lock.lock(); }), 1);
  lock.unlock();

  mcl::LockSet set(client, numbered_keys(200));
  EXPECT_EQ(round_trips_of([&] { set.lock(); }), GetParam() ? 7 : 1);
  EXPECT_EQ(round_trips_of([&] { set.unlock(); }), GetParam() ? 7 : 1);
  EXPECT_TRUE(set.try_lock());
}

TEST_P(Contended, RequestThatTimesOutDoesNotBlockAFreeKeyOfAServiceThatShedsLoad) {
  FaultProxy proxy(server.port());
  const Client hasty(proxy.address(), {.operation_timeout = 50ms, .best_effort = GetParam()});
  const auto call = mcl::with_zlock<Conflict>(hasty, "key", [] {}, {.max_pending = 8});
  lock_elsewhere("key", 50ms);
  call();
  sim::sleep(20ms);
  proxy.arm({.fault = FaultProxy::Fault::delay_reply, .pause = 150ms});
  call();
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_P(Contended, FreeKeyTakesOneRoundTripUnlessAFailOpenLockShedsLoad) {
  const auto check = [&](auto lock) {
    lock_elsewhere("key", 30ms);
    lock_once(mcl::Lock(client, "key"));
    EXPECT_EQ(round_trips_of([&] { lock.lock(); }), 1);
  };
  check(mcl::Lock(client, "key", {.max_pending = 8}));
  check(mcl::ZLock<Conflict>(client, "key"));
}

TEST_P(Contended, SetUsesSmallBatchesWithTheBinaryProtocol) {
  const Client binary(
      server.address(),
      {.protocol = mcl::Protocol::binary, .observer = round_trips, .best_effort = GetParam()});
  lock_once(mcl::Lock(binary, "first"));
  mcl::LockSet set(binary, numbered_keys(200));
  EXPECT_EQ(round_trips_of([&] { set.lock(); }), 7);
}

// A holder hands the key off, unless its client uses the other mode.
TEST_P(Contended, KeyThatALocalThreadHasReleasedTakesAtMostOneRoundTrip) {
  for (const bool best_effort : {false, true}) {
    sim::sleep(2s);
    const std::jthread holder([&] {
      mcl::LockSet set(Client(server.address(), {.best_effort = best_effort}), numbered_keys(40));
      const std::lock_guard guard(set);
      sim::sleep(40ms);
      round_trips->total = 0;
    });
    sim::sleep(30ms);
    mcl::with_lock(client, "0",
                   [&] { EXPECT_EQ(round_trips->total, best_effort == GetParam() ? 0 : 1); })();
  }
}

TEST_P(Contended, SetRequestsNoLaterKeyWhileALocalThreadIsAhead) {
  lock_elsewhere("a", 200ms);
  const std::jthread ahead([&] { lock_once(mcl::Lock(client, "a")); });
  sim::sleep(10ms);
  EXPECT_EQ(round_trips_of([&] {
              EXPECT_FALSE(mcl::LockSet(client, {"a", "b"}).try_lock_for(50ms));
            }),
            0);
}

TEST_P(Contended, SetThatBypassesTheLocalQueueRequestsItsKeysTogether) {
  mcl::RLock outer(client, "0");
  outer.lock();
  const std::jthread waiter([&] { lock_once(mcl::Lock(client, "0")); });
  sim::sleep(10ms);
  round_trips->total = 0;
  mcl::with_rlock(
      client, [] { return numbered_keys(8); }, [&] { EXPECT_EQ(round_trips->total, 1); })();
  outer.unlock();
}

TEST_P(Contended, KeysOfASetAreReleasedTogether) {
  for (const int contended_keys : {1, 2, 5}) {
    mcl::LockSet set(client, numbered_keys(8));
    set.lock();
    acquired_elsewhere = 0;
    for (const std::string& key : numbered_keys(contended_keys)) lock_elsewhere(key, 10ms);
    EXPECT_EQ(round_trips_of([&] { set.unlock(); }), round_trips_of_release());
    sim::sleep(2ms);
    EXPECT_EQ(acquired_elsewhere, contended_keys);
    others.clear();
  }
}

TEST_P(Contended, ReleaseReadsFirstAfterALongHoldIfCodeReliesOnTheLease) {
  for (const int size : {1, 3}) {
    for (const sim::Time hold : {200ms, 310ms}) {
      const auto keys = [&] { return numbered_keys(size); };
      const auto work = [&] {
        for (const std::string& key : keys()) lock_elsewhere(key, 10ms);
        sim::sleep(hold);
        round_trips->total = 0;
      };
      mcl::LockSet set(client, keys());
      set.lock();
      work();
      set.unlock();
      EXPECT_EQ(round_trips->total, hold > 300ms ? 2 : round_trips_of_release());
      others.clear();

      mcl::with_zlock<Conflict>(client, keys, work)();
      EXPECT_EQ(round_trips->total, 1);
      others.clear();
    }
  }
}

TEST_P(Contended, SetWithoutWaitersIsUnlockedWithoutWaitingIfItIsSmall) {
  for (const int size : {32, 33}) {
    mcl::LockSet set(client, numbered_keys(size));
    set.lock();
    EXPECT_EQ(round_trips_of([&] { set.unlock(); }), size == 32 || GetParam() ? 0 : 1);
  }
}

TEST_P(Contended, SetOfHotKeysLooksForWaitersThatHaveJustJoined) {
  for (const char* key : {"a", "b"}) {
    lock_elsewhere(key, 30ms);
    lock_once(mcl::Lock(client, key));
  }
  mcl::LockSet set(client, {"a", "b"});
  set.lock();
  sim::faults.udp_loss = 1;
  lock_elsewhere("b", 1ms);
  EXPECT_EQ(round_trips_of([&] { set.unlock(); }), 1);
  EXPECT_EQ(sim::waiters(server, "b"), 0);
  others.clear();

  // A handoff takes precedence, so the other key is unlocked in a request of its own.
  set.lock();
  const std::jthread next([&] { lock_once(mcl::Lock(client, "a")); });
  sim::sleep(2ms);
  std::string first_key;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (first_key.empty() && command != "gets") first_key = key;
  };
  set.unlock();
  server.after_command = nullptr;
  EXPECT_EQ(first_key, "memcachedlock:b");
}

TEST_P(Contended, SetHandsItsOneContendedKeyOffFirst) {
  mcl::LockSet set(client, numbered_keys(8));
  set.lock();
  const std::jthread next(
      mcl::with_lock(client, "7", [&] { EXPECT_NE(server.get("memcachedlock:0"), ""); }));
  sim::sleep(10ms);
  EXPECT_EQ(set.release(), mcl::Release::released);
}

// An extension shows the holder its waiters, which it otherwise knows only from their datagrams.
TEST_P(Contended, SetReportsAKeyThatWasBroken) {
  for (const bool has_read_waiters : {false, true}) {
    for (const std::string& broken : numbered_keys(3)) {
      mcl::LockSet set(client, numbered_keys(3));
      set.lock();
      lock_elsewhere("0", has_read_waiters ? 1s : 1ms);
      lock_elsewhere("1", has_read_waiters ? 1s : 1ms);
      EXPECT_TRUE(!has_read_waiters || set.extend());
      (void)mcl::break_lock(client, mcl::inspect(client, broken).value());
      sim::sleep(20ms);
      EXPECT_EQ(set.release(), mcl::Release::lost) << broken;
      others.clear();
    }
  }
}

TEST_P(Contended, SetReportsAKeyThatAnotherApplicationHasOverwritten) {
  mcl::LockSet set(client, {"a", "b"});
  set.lock();
  lock_elsewhere("a", 1ms);
  lock_elsewhere("b", 1ms);
  EXPECT_TRUE(set.extend());
  others.back().kill();
  (void)server.ask("set memcachedlock:b 0 0 1\r\nx");
  EXPECT_EQ(set.release(), mcl::Release::lost);
}

TEST_P(Contended, SetWarnsOfABrokenKeyWhoseWaiterHasAnnouncedItself) {
  mcl::LockSet set(client, {"a", "b"});
  set.lock();
  for (const char* key : {"a", "b"}) lock_elsewhere(key, 1s);
  (void)mcl::break_lock(client, mcl::inspect(client, "b").value());
  set.unlock();
  EXPECT_EQ(round_trips->losses, 1);
}

TEST_P(Contended, SetWarnsOfAnEvictedKeyForWhichALocalThreadWaits) {
  mcl::LockSet set(client, {"a", "b"});
  set.lock();
  const std::jthread first([&] { lock_once(mcl::Lock(client, "a")); });
  const std::jthread second([&] { lock_once(mcl::Lock(client, "b")); });
  sim::sleep(10ms);
  (void)server.ask("delete memcachedlock:b");
  set.unlock();
  EXPECT_EQ(round_trips->losses, 1);
}

TEST_P(Contended, SetWithUnexposedLeasesReadsFirstOnlyAfterALapse) {
  const auto keys = [] { return Keys{"a", "b"}; };
  mcl::with_zlock<Conflict>(client, keys, [&] {
    for (const std::string& key : keys()) lock_elsewhere(key, 1ms);
    round_trips->total = 0;
  })();
  EXPECT_EQ(round_trips->total, 1);
  others.clear();

  const sim::Process stalled([&] {
    const Client own_client = new_client(round_trips);
    lock_once(mcl::Lock(own_client, "first"));
    mcl::with_zlock<Conflict>(own_client, keys, [] { sim::this_process::pause(2s); })();
  });
  sim::sleep(20ms);
  for (const std::string& key : keys()) lock_elsewhere(key, 1ms);
  stalled.join();
  EXPECT_EQ(round_trips->losses, 2);
}

TEST_P(Contended, SetReportsNoLossIfItsAppendReachesTheNextHolder) {
  mcl::LockSet set(client, numbered_keys(3));
  set.lock();
  server.delay_after("cas", 100ms);
  const std::jthread next([&] {
    sim::sleep(10ms);
    lock_elsewhere("0", 1s);
  });
  EXPECT_EQ(set.release(), mcl::Release::released);
}

TEST_P(Contended, SetReportsNoLossIfItsReleaseIsSentAgain) {
  mcl::LockSet set(client, {"a", "b"});
  set.lock();
  for (const char* key : {"a", "b"}) lock_elsewhere(key, 1ms);
  EXPECT_TRUE(set.extend());
  bool has_dropped_response = false;
  server.lets_pass = [&, host = &sim::this_host()](const sim::Host& sender) {
    const bool is_released = contains(server.get("memcachedlock:b"), " -");
    if (&sender != host || !is_released || std::exchange(has_dropped_response, true)) return true;
    sim::sleep(300ms);
    lock_elsewhere("a", 1s);
    return false;
  };
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_TRUE(has_dropped_response);
  others.clear();
  server.lets_pass = [](const sim::Host&) { return true; };
}

TEST_P(Contended, SetSendsNoStaleCasIdAfterARestart) {
  mcl::LockSet set(client, numbered_keys(40), {.restart_guard = mcl::RestartGuard::off});
  set.lock();
  server.restart();
  sim::sleep(5s);
  for (const std::string& key : numbered_keys(40))
    (void)server.ask("set memcachedlock:" + key + " 0 0 1\r\nx");
  set.unlock();
  EXPECT_EQ(server.counted({"cas_badval"}), 0);
}

TEST_P(Contended, SetReclaimsItsKeysIfTheReleaseFindsAFlush) {
  mcl::LockSet set(client, numbered_keys(3));
  set.lock();
  (void)server.ask("flush_all");
  EXPECT_EQ(set.release(), GetParam() ? mcl::Release::lost : mcl::Release::released);
}

TEST_P(Contended, SetIsUnlockedInOneRoundTripWhileAllConnectionsAreInUse) {
  const Client busy(server.address(),
                    {.connections = 1, .observer = round_trips, .best_effort = GetParam()});
  lock_once(mcl::Lock(busy, "first"));
  mcl::LockSet set(busy, numbered_keys(20));
  set.lock();
  std::deque<std::jthread> threads;
  for (const char* key : {"a", "b", "c"}) {
    threads.emplace_back([&, key](const std::stop_token& stop) {
      while (!stop.stop_requested()) (void)mcl::inspect(busy, key);
    });
  }
  server.delay_after("gets", 4ms);  // so that the connection is in use when unlock() begins
  sim::sleep(3ms);
  EXPECT_LT(sim::time_of([&] { set.unlock(); }), 5ms);
}

// A release that finds its lock lost checks for a flush, and then writes the cached entry again.
TEST_P(Contended, BatchedReleaseOfABrokenLockSurvivesAFlush) {
  const Client busy(server.address(), {.connections = 1, .best_effort = GetParam()});
  mcl::Lock lock(busy, "key");
  lock.lock();
  (void)mcl::break_lock(client, mcl::inspect(client, "key").value());
  lock_elsewhere("key", 1s);
  others.back().kill();

  server.delay_after("gets", 4ms);
  const std::jthread occupying([&] { (void)mcl::inspect(busy, "other"); });
  sim::sleep(3ms);
  int commands = 0;
  server.after_command = [&](std::string_view /*command*/, std::string_view key) {
    commands += key == "memcachedlock:key" ? 1 : 0;
  };
  server.lets_pass = [&](const sim::Host&) {
    if (commands > 0 && server.counted({"cmd_flush"}) == 0) (void)server.ask("flush_all");
    return true;
  };
  // The flush has erased all evidence of the break.
  EXPECT_EQ(lock.release(), GetParam() ? mcl::Release::lost : mcl::Release::released);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
  server.stop();
}

TEST_P(Contended, SetOfTwoUncontendedKeysIsReleasedWithoutARead) {
  mcl::LockSet set(client, {"a", "b"});
  sim::sleep(20ms);
  set.lock();
  const long reads = server.counted({"cmd_get"});
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(server.counted({"cmd_get"}), reads);
}

TEST_P(Contended, SetDeletesTheRecordsThatItsWaitersHaveLeft) {
  mcl::LockSet set(client, {"a", "b"});
  set.lock();
  for (const char* key : {"a", "b"})
    sim::Process([&] { EXPECT_FALSE(mcl::Lock(new_client(), key).try_lock_for(50ms)); }).join();
  set.unlock();
  EXPECT_EQ(server.get("memcachedlock:a") + server.get("memcachedlock:b"), "");
}

// A packet takes 1.5 ms on average. The hint, the confirmation and its response are three packets,
// whereas the release, its response and the notification would take the place of the hint.
TEST_P(Contended, SuccessorConfirmsWhileTheReleaseIsInFlight) {
  sim::faults.latency = 1ms;
  const auto recorder = std::make_shared<Recorder>();
  std::vector<sim::Time> idle_times;
  sim::Time released_at{};
  for (int process = 0; process < 4; ++process) {
    others.emplace_back([&] {
      const auto call = mcl::with_lock(new_client(recorder), "key", [&] {
        idle_times.push_back(sim::now() - released_at);
        sim::sleep(10ms);
        released_at = sim::now();
      });
      for (int round = 0; round < 25; ++round) call();
    });
  }
  others.clear();
  std::ranges::sort(idle_times);
  EXPECT_LT(idle_times.at(50), 1500us * (2 * round_trips_of_release() + 2));
  EXPECT_GT(recorder->count(mcl::GrantKind::notified), 90);
  EXPECT_LT(recorder->count(mcl::GrantKind::late), 10);
}

TEST_P(Contended, ConfirmationThatOvertakesTheReleaseOnlyRefreshesTheWait) {
  for (const std::chrono::milliseconds lease : {100ms, 2'000ms, 30'000ms, 30'001ms}) {
    FaultProxy proxy(server.port());
    mcl::Lock holder(Client(proxy.address(), {.operation_timeout = 20s, .best_effort = GetParam()}),
                     "key", {.renew = false});
    holder.lock();
    acquired_elsewhere = 0;
    bool is_released = false;
    const sim::Process successor([&] {
      mcl::Lock lock(new_client(), "key", {.timeout = lease});
      const std::lock_guard guard(lock);
      EXPECT_TRUE(is_released);
      EXPECT_EQ(acquired_elsewhere, 0);
      EXPECT_GT(lock.remaining(), lease - 5ms);
    });
    sim::sleep(2s);
    lock_elsewhere("key", 1ms);
    EXPECT_TRUE(holder.extend());

    const long writes = server.counted({"cmd_set"});
    proxy.follow([&](const std::string& request) {
      if (request.find("append ") == std::string::npos) return "";
      sim::sleep(10ms);
      EXPECT_EQ(server.counted({"cmd_set"}) - writes, lease < 2s || lease > 30s ? 0 : 1);
      sim::sleep(1500ms);
      EXPECT_EQ(server.counted({"cmd_set"}) - writes > 1, lease == 2s);
      sim::sleep(8s);
      is_released = true;
      return "";
    });
    EXPECT_EQ(holder.release(), mcl::Release::released);
    others.clear();
  }
}

TEST_P(Contended, OnlyTheWaitersThatWillHoldTheLockAndMustConfirmAreWoken) {
  for (const auto& [queue, confirmations] :
       {std::pair{"ww", 1}, {"rrwr", 2}, {"wr", 1}, {"zw", 0}}) {
    mcl::Lock holder(client, "key");
    holder.lock();
    for (const char kind : std::string_view(queue)) {
      others.emplace_back([this, kind] {
        const auto work = [] { sim::sleep(40ms); };
        if (kind == 'z')
          return mcl::with_zlock<Conflict>(new_client(), "key", work, {.timeout = 1s})();
        mcl::with_lock(new_client(), "key", work,
                       {.mode = kind == 'r' ? mcl::Mode::shared : mcl::Mode::exclusive})();
      });
      sim::sleep(20ms);
    }
    EXPECT_TRUE(holder.extend());
    const long writes = server.counted({"cmd_set"});
    server.delay_after("append", 2ms);  // delays the notifications
    std::jthread releasing([&] { holder.unlock(); });
    sim::sleep(1900us);
    EXPECT_EQ(server.counted({"cmd_set"}) - writes, 1 + confirmations) << queue;
    others.clear();
  }
}

TEST_P(Contended, WaiterThatGivesUpWakesNobody) {
  lock_elsewhere("key", 1s);
  lock_elsewhere("key", 1ms);
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock_for(20ms));
  sim::sleep(10ms);
  EXPECT_FALSE(contains(server.get("memcachedlock:key"), " ="));
}

TEST_P(Contended, HolderWithoutNotificationsSendsNoHint) {
  mcl::Lock holder(Client(server.address(), {.notify = false, .best_effort = GetParam()}), "key");
  holder.lock();
  lock_elsewhere("key", 1ms);
  others.back().pause(1s);
  holder.unlock();
  std::string first_command;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (first_command.empty() && key == "memcachedlock:key") first_command = command;
  };
  others.clear();
  server.after_command = nullptr;
  EXPECT_EQ(first_command, "gets");
}

TEST_P(Contended, TransactionBacksOffOnlyAfterARealConflict) {
  struct Database {
    explicit Database(sim::Time& time) : aborted_at(time) {}
    void commit() {}
    void abort() { aborted_at = sim::now(); }
    sim::Time& aborted_at;
  };
  using Transaction = mcl::LockedTransaction<Database, Conflict>;
  const auto write = mcl::with_zlock<Conflict>(
      client, [](const char* key) { return key; }, [](const char*) {},
      {.transaction = mcl::Transaction::outside});
  const auto longest_backoff = [&](const std::function<void(bool)>& body) {
    sim::Time longest{};
    for (int round = 0; round < 30; ++round) {
      lock_elsewhere("key", 30ms);
      sim::Time aborted_at{};
      mcl::run_transaction<Transaction>(aborted_at, [&](Transaction&) {
        const bool is_retry = aborted_at != sim::Time{};
        if (is_retry) longest = std::max(longest, sim::now() - aborted_at);
        body(is_retry);
      });
      others.clear();
    }
    return longest;
  };
  EXPECT_LT(longest_backoff([&](bool) { write("key"); }), 1ms);
  EXPECT_GE(longest_backoff([](bool is_retry) {
              if (!is_retry) throw Conflict();
            }),
            2ms);

  // The wait for a second key is deferred, and takes two round trips once the key is free.
  const auto write_two_keys = [&](bool) {
    write("other");
    try {
      write("key");
    } catch (const Conflict&) {
      others.clear();
      throw;
    }
  };
  EXPECT_LT(longest_backoff(write_two_keys), 2ms);
}

TEST_P(Contended, SemaphoreUsesItsSlotsAndStarvesNoThread) {
  sim::faults.latency = 400us;
  constexpr auto work_time = 20ms;
  constexpr auto duration = 600ms;
  int holders = 0;
  const auto call = mcl::with_lock(client, "key",
                                   [&] {
                                     EXPECT_LE(++holders, 50);
                                     sim::sleep(work_time);
                                     --holders;
                                   },
                                   {.slots = 50});

  int calls = 0;
  const sim::Time end = sim::now() + duration;
  std::vector<std::jthread> threads(64);
  for (std::jthread& thread : threads) {
    thread = std::jthread([&] {
      for (; sim::now() < end; ++calls) EXPECT_LT(sim::time_of(call), 5 * work_time);
    });
  }
  sim::sleep(duration);
  const auto slots_in_use = calls * work_time / duration;
  EXPECT_GE(slots_in_use, 35 - 2 * round_trips_of_release());
}

// Each call needs one write to acquire and one to release, unless it has to withdraw or confirm.
TEST_P(Contended, SemaphoreOfSeveralProcessesWastesFewWrites) {
  sim::faults.latency = 400us;
  int appends = 0;
  server.after_command = [&](std::string_view command, auto) {
    appends += command == "append" ? 1 : 0;
  };
  const auto compete = [&] {
    const auto call = mcl::with_lock(new_client(), "key", [] { sim::sleep(3ms); }, {.slots = 16});
    std::vector<std::jthread> threads(16);
    for (std::jthread& thread : threads) {
      thread = std::jthread([&] {
        for (int round = 0; round < 15; ++round) call();
      });
    }
  };
  for (int process = 0; process < 4; ++process) others.emplace_back(compete);
  others.clear();
  server.after_command = nullptr;
  EXPECT_LT(appends / (4.0 * 16 * 15), 3.2);
}

INSTANTIATE_TEST_SUITE_P(, Contended, testing::Bool(),
                         [](const auto& mode) { return mode.param ? "BestEffort" : "Default"; });

}  // namespace
}  // namespace contention_test
