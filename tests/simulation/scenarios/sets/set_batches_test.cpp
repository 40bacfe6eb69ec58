// The batches in which a set acquires its keys, under contention and while servers fail.
#include <deque>

#include "event_loop.hpp"
#include "set_fixture.hpp"
#include "support/lock_once.hpp"

namespace set_batches_test {
namespace {

const mcl::LockOptions majority{.renew = false, .majority = true};
const mcl::LockOptions reader{.mode = mcl::Mode::shared};
const mcl::LockOptions semaphore{.slots = 2};

class SetBatches : public SetFixture {
 protected:
  SetBatches() { connect(client, majority); }

  /// Lets three processes try to acquire a set at the same moment, and expects one winner each
  /// time.
  void expect_one_winner(const std::string& address, const mcl::LockOptions& options,
                         const std::function<std::vector<std::string>(int process)>& keys_of,
                         const std::function<bool(mcl::LockSet&)>& try_to_acquire) {
    std::array<int, 10> winners{};
    const sim::Time start = sim::now() + 1s;
    std::deque<sim::Process> processes;
    for (int process = 0; process < 3; ++process) {
      processes.emplace_back([&, process] {
        const mcl::MemcachedClient own(address);
        connect(own, options);
        mcl::LockSet set(own, keys_of(process), options);
        for (std::size_t round = 0; round < winners.size(); ++round) {
          sim::sleep(start + static_cast<int>(round) * 2s - sim::now());
          if (!try_to_acquire(set)) continue;
          ++winners[round];
          sim::sleep(500ms);
          EXPECT_EQ(set.release(), mcl::Release::released);
        }
      });
    }
    processes.clear();
    for (const int count : winners) EXPECT_EQ(count, 1);
  }

  /// Returns whether `call` has sent a write for this key, or for one of its replicas.
  bool writes_to(const std::string& key, const std::function<void()>& call) {
    bool has_written = false;
    for (sim::Server& server : servers) {
      server.after_command = [&](std::string_view command, std::string_view item) {
        has_written = has_written || (command != "gets" && item.ends_with(key));
      };
    }
    call();
    for (sim::Server& server : servers) server.after_command = nullptr;
    return has_written;
  }

  /// Returns a client of `single` that has connected.
  [[nodiscard]] mcl::MemcachedClient client_of_single() const {
    mcl::MemcachedClient result(single.address(), {.observer = recorder});
    connect(result);
    return result;
  }

  [[nodiscard]] bool is_stored(const std::string& item) const {
    return std::ranges::any_of(servers, [&](const sim::Server& server) {
      return !server.get("memcachedlock:" + item).empty();
    });
  }

  sim::Server single;
};

// Callers that cannot wait

TEST_F(SetBatches, OneOfSeveralSimultaneousTryLocksWins) {
  sim::faults.server_yield = 0.3;
  const auto same_keys = [](int /*process*/) { return rows(10); };
  const auto try_lock = [](mcl::LockSet& set) { return set.try_lock(); };
  expect_one_winner(single.address(), {}, same_keys, try_lock);
  expect_one_winner(list, {}, same_keys, try_lock);
  expect_one_winner(list, majority, same_keys, try_lock);
}

TEST_F(SetBatches, OneOfSeveralSimultaneousTryLocksGetsTheLastSlots) {
  sim::faults.server_yield = 0.3;
  const sim::Process holder = hold_set(list, rows(9), semaphore, 25s);
  // A process that has just seen room on a key can join its holders without a batch.
  const auto try_lock = [&](mcl::LockSet& set) {
    const sim::Time start = sim::now() + 100ms;
    if (sim::this_host().number % 3 == 0) {
      EXPECT_TRUE(set.try_lock());
      EXPECT_EQ(set.release(), mcl::Release::released);
    }
    sim::sleep(start - sim::now());
    return set.try_lock();
  };
  expect_one_winner(
      list, semaphore, [](int /*process*/) { return rows(9); }, try_lock);
}

TEST_F(SetBatches, OneOfSeveralOverlappingMajoritySetsWinsWithoutTimeToWait) {
  sim::faults.server_yield = 0.3;
  const auto own_first_key = [&](int process) {
    auto keys = rows(6);
    keys.push_back(key_at(servers.at(static_cast<std::size_t>(process)), "customer/"));
    return keys;
  };
  expect_one_winner(list, majority, own_first_key, [](auto& set) { return set.try_lock(); });
  expect_one_winner(list, majority, own_first_key, [](auto& set) { return set.try_lock_for(1ms); });
}

TEST_F(SetBatches, AnUnbatchedSetExtendsItsFirstKeysWhileItAcquiresTheOthers) {
  sim::faults.latency = 5ms;
  mcl::LockSet set(client, rows(100), {.timeout = 1s, .renew = false, .majority = true});
  EXPECT_TRUE(set.try_lock());
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

// Costs that must not grow with the number of keys

TEST_F(SetBatches, TheFirstSetWithALongerLeaseIsBatched) {
  mcl::LockSet set(client_of_single(), rows(100), {.timeout = 5min});
  EXPECT_LE(round_trips_of([&] { set.lock(); }), 12);
}

TEST_F(SetBatches, ABestEffortSetIsBatchedAlthoughItReadsNoMetadata) {
  const mcl::MemcachedClient own(single.address(), {.observer = recorder, .best_effort = true});
  connect(own);
  mcl::LockSet set(own, rows(100));
  EXPECT_LE(round_trips_of([&] { set.lock(); }), 4);
}

TEST_F(SetBatches, TakingTheLastSlotOfAKeyDoesNotEndTheBatches) {
  const sim::Process holder = hold_set(list, rows(60), semaphore, 1s);
  mcl::LockSet set(client, rows(60), semaphore);
  // A server whose turn comes after a full key would otherwise get only the keys before that key.
  EXPECT_LE(round_trips_of([&] { set.lock(); }), 6);
}

TEST_F(SetBatches, AClosedRestartGuardIsCheckedOncePerBatch) {
  for (sim::Server& server : servers) server.restart();
  const mcl::LockOptions strict{.restart_guard = mcl::RestartGuard::strict};
  for (const mcl::LockOptions& options : {strict, majority}) {
    const auto round_trips_to_give_up = [&](int key_count) {
      mcl::LockSet set(mcl::MemcachedClient(list, {.observer = recorder}), rows(key_count),
                       options);
      return round_trips_of([&] { EXPECT_FALSE(set.try_lock_for(50ms)); });
    };
    const int for_few_keys = round_trips_to_give_up(10);
    EXPECT_LE(round_trips_to_give_up(300), for_few_keys + 20);
  }
}

TEST_F(SetBatches, WritesGrowLinearlyBehindContendedKeys) {
  const auto keys = rows(600);
  bool are_held = false;
  const sim::Process holder([&] {
    const mcl::MemcachedClient own(single.address());
    std::deque<mcl::Lock> locks;
    for (std::size_t index = 0; index < keys.size(); index += 10)
      locks.emplace_back(own, keys[index]).lock();
    are_held = true;
    for (std::size_t index = 0; index < locks.size(); ++index) {
      sim::await([&] { return sim::waiters(single, keys[10 * index]) == 1; });
      locks[index].unlock();
    }
  });
  sim::await([&] { return are_held; });
  lock_once(mcl::LockSet(client_of_single(), keys));
  EXPECT_LE(single.counted({"cmd_set"}), 15 * std::ssize(keys));
}

TEST_F(SetBatches, OneWaitDoesNotShrinkTheNextBatchButSeveralDo) {
  const auto batches_after_waits = [&](int wait_count, const std::string& prefix) {
    const auto keys = rows(200, prefix);
    std::deque<sim::Process> holders;
    for (const std::string& key : rows(wait_count, prefix))
      holders.push_back(hold_set(single.address(), {key}, {}, (std::ssize(holders) + 1) * 1s));
    const std::jthread waiter([&] { lock_once(mcl::LockSet(client_of_single(), keys)); });
    sim::sleep(wait_count * 1s - 100ms);

    int batches = 0;
    bool has_added = false;
    single.after_command = [&](std::string_view command, std::string_view /*key*/) {
      if (std::exchange(has_added, command == "add") && !has_added) ++batches;
    };
    sim::sleep(200ms);
    single.after_command = nullptr;
    return batches;
  };
  EXPECT_EQ(batches_after_waits(1, "one/"), 1);
  EXPECT_EQ(batches_after_waits(2, "two/"), 3) << "32 keys, then 128, then the rest";
}

// The first key that must wait

TEST_F(SetBatches, DoNotTouchLaterServersAfterFindingAHolder) {
  for (const mcl::LockOptions& options : {mcl::LockOptions{}, majority}) {
    const std::string first = key_at(servers[0], options.majority ? "a" : "b");
    const std::string last = key_at(servers[1], "z");
    const sim::Process holder = hold_set(list, {first}, options, 1s);
    mcl::LockSet set(client, {first, last}, options);
    EXPECT_FALSE(writes_to(last, [&] { EXPECT_FALSE(set.try_lock_for(100ms)); }));
  }
}

TEST_F(SetBatches, SendNothingBehindAKeyForWhichALocalThreadWaits) {
  const sim::Process holder = hold_set(list, {"a"}, {}, 1s);
  const std::jthread waiter([&] { lock_once(mcl::Lock(client, "a")); });
  sim::sleep(100ms);
  const long before = writes();
  EXPECT_FALSE(mcl::LockSet(client, {"a", "b", "c", "d"}).try_lock_for(10ms));
  EXPECT_EQ(writes(), before);
}

TEST_F(SetBatches, AMajoritySetHoldsNoLaterKeyWhileItWaits) {
  const auto keys = rows(12);
  const sim::Process holder = hold_set(list, {keys[5]}, majority, 1s);
  const std::jthread waiter([&] { lock_once(mcl::LockSet(client, keys, majority)); });
  sim::sleep(100ms);
  for (std::size_t index = 0; index < keys.size(); ++index) {
    EXPECT_EQ(is_stored(keys[index]), index <= 5) << keys[index];
    EXPECT_EQ(is_stored("^1^" + keys[index]), index <= 5) << keys[index];
  }
}

TEST_F(SetBatches, AnAsynchronousMajoritySetRequestsNoKeyEarly) {
  const std::string first = key_at(servers[0], "a");
  const std::string last = key_at(servers[0], "z");
  const sim::Process holder = hold_set(list, {first}, majority, 1s);
  mcl::LockSet set(client, {first, last}, majority);
  EXPECT_FALSE(writes_to(last, [&] { EXPECT_FALSE(event_loop::acquire(set, 100ms).get()); }));
}

TEST_F(SetBatches, AMajoritySetHoldsNoLaterReplicaWhileItWaits) {
  // The first replica looks unlocked, but another client gets it during the second batch.
  const std::string key = key_at(servers[0], "a");
  store(servers[0], key, "mcl2 0");
  servers[1].after_command = [&](std::string_view command, std::string_view /*item*/) {
    if (command == "add") store(servers[0], key, foreign_holder);
  };
  const std::jthread waiter([&] {
    EXPECT_FALSE(mcl::LockSet(client, {key, "z"}, majority).try_lock_for(400ms));
  });
  sim::sleep(300ms);
  EXPECT_FALSE(is_stored("^1^" + key));
}

TEST_F(SetBatches, AMajoritySetWaitsForTheHolderThatItsBatchHasFound) {
  const std::string key = key_at(servers[0], "a");
  const sim::Process holder = hold_set(list, {key}, majority, 1s);
  std::vector<std::string> commands;
  servers[0].after_command = [&](std::string_view command, std::string_view item) {
    if (item.ends_with(":" + key) && command != "gets") commands.emplace_back(command);
  };
  EXPECT_FALSE(mcl::LockSet(client, {key, "z"}, majority).try_lock_for(100ms));
  servers[0].after_command = nullptr;
  ASSERT_GE(commands.size(), 2U);
  EXPECT_EQ(commands[1], "append") << "the failed `add` of the batch is not repeated";
}

TEST_F(SetBatches, AMajoritySetReentersAKeyWithoutARequest) {
  mcl::RLock outer(client, "b", majority);
  outer.lock();
  mcl::LockSet set(client, {"a", "b", "c"}, majority, mcl::LockType::rlock);
  EXPECT_FALSE(writes_to("b", [&] { set.lock(); }));
}

// Readers and semaphores

TEST_F(SetBatches, AFailedSemaphoreSetHasFreedItsSlotsWhenItReturns) {
  const std::string full = key_at(servers[0], "b");
  // The second batch joins the last key, and the third one finds the full key.
  const std::vector keys{key_at(servers[1], "a1"), key_at(servers[1], "a2"), full,
                         key_at(servers[1], "c")};
  const sim::Process first = hold_set(list, keys, semaphore, 1s);
  const sim::Process second = hold_set(list, {full}, semaphore, 1s);
  const std::string item = "memcachedlock:" + keys.back();
  const std::string before = servers[1].get(item);

  EXPECT_FALSE(mcl::LockSet(client, keys, semaphore).try_lock());
  const std::string after = servers[1].get(item);
  EXPECT_NE(after.find(" -", before.size()), std::string::npos) << after;
}

TEST_F(SetBatches, ASemaphoreSetJoinsNoKeyBehindAFullOne) {
  const sim::Process first = hold_set(single.address(), {"a", "b", "c"}, semaphore, 1s);
  const sim::Process second = hold_set(single.address(), {"b"}, semaphore, 1s);
  const std::string before = single.get("memcachedlock:c");
  EXPECT_FALSE(mcl::LockSet(client_of_single(), {"a", "b", "c"}, semaphore).try_lock_for(100ms));
  EXPECT_EQ(single.get("memcachedlock:c"), before);
}

TEST_F(SetBatches, AReaderDoesNotJoinTheHolderOfAnotherKindOfLock) {
  const sim::Process holder = hold_set(list, rows(4), reader, 1s);
  mcl::LockSet set(client, rows(4), {.mode = mcl::Mode::shared, .majority = true});
  EXPECT_THROW(set.lock(), mcl::SlotsDiffer);
}

TEST_F(SetBatches, ASmallSetJoinsKnownReadersInOneRoundTripPerKey) {
  const std::vector keys{key_at(servers[0]), key_at(servers[1]), key_at(servers[2])};
  const sim::Process holder = hold_set(list, keys, reader, 1s);
  mcl::LockSet set(client, keys, reader);
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(round_trips_of([&] { set.lock(); }), 3);
}

TEST_F(SetBatches, AReaderReadsAKeyWithManyHoldersOnce) {
  const mcl::MemcachedClient own = client_of_single();
  std::deque<mcl::Lock> readers;
  for (int count = 0; count < 60; ++count) readers.emplace_back(own, "a", reader).lock();
  int reads = 0;
  single.after_command = [&](std::string_view command, std::string_view key) {
    reads += command == "gets" && key.ends_with(":a") ? 1 : 0;
  };
  mcl::LockSet set(own, {"a", "b", "c"}, reader);
  set.lock();
  single.after_command = nullptr;
  EXPECT_EQ(reads, 1);
}

TEST_F(SetBatches, AReaderReadsASharedKeyOnceWhileAllConnectionsAreBusy) {
  const mcl::MemcachedClient own(single.address(), {.connections = 1});
  const sim::Process holder = hold_set(single.address(), {"a"}, reader, 1s);
  lock_once(mcl::Lock(own, "a", reader));
  sim::sleep(100ms);
  int reads = 0;
  single.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "add" && key.ends_with(":other")) sim::sleep(50ms);
    reads += command == "gets" && key.ends_with(":a") ? 1 : 0;
  };
  const std::jthread other([&] { lock_once(mcl::Lock(own, "other")); });
  sim::sleep(10ms);
  mcl::LockSet set(own, {"a", "b", "c"}, reader);
  set.lock();
  single.after_command = nullptr;
  EXPECT_EQ(reads, 1);
}

TEST_F(SetBatches, AppendNothingToARecordThatNeedsItsOwnHandling) {
  std::string long_log = "mcl2 0 +other.1:s:3600000:0:0:1:-:-@elsewhere:1:1";
  for (int count = 0; count < 200; ++count) long_log += " -gone." + std::to_string(count);
  const std::array<std::string, 3> records{"mcl2 0", long_log,
                                           "mcl2 0 +other.1:s:3600000:0:0:1:-:-@elsewhere:1:1!"};
  for (const std::string& record : records) {
    // The set never gets past "b", so only a batch could write to "c".
    store(single, "b", "not a lock");
    store(single, "c", record);
    EXPECT_THROW(lock_once(mcl::LockSet(client_of_single(), {"a", "b", "c"}, reader)),
                 mcl::ServerError);
    EXPECT_EQ(single.get("memcachedlock:c"), record);
  }
}

TEST_F(SetBatches, LeaveTheKeysOfANamedOwnerToTheirOwnAcquires) {
  const mcl::LockOptions named{.owner = mcl::OwnerId::named("job")};
  bool is_held = false;
  const sim::Process holder([&] {
    mcl::RLock lock(mcl::MemcachedClient(single.address()), "c", named);
    lock.lock();
    is_held = true;
    sim::sleep(1s);
  });
  sim::await([&] { return is_held; });
  const std::string before = single.get("memcachedlock:c");
  store(single, "b", "not a lock");
  EXPECT_THROW(
      lock_once(mcl::LockSet(client_of_single(), {"a", "b", "c"}, named, mcl::LockType::rlock)),
      mcl::ServerError);
  EXPECT_EQ(single.get("memcachedlock:c"), before);
}

TEST_F(SetBatches, AReaderDoesNotJoinTheRecordThatItHasJustCreated) {
  int appends = 0;
  single.after_command = [&](std::string_view command, std::string_view key) {
    if (!key.ends_with(":b")) return;
    appends += command == "append" ? 1 : 0;
    if (command != "add") return;
    // Another reader joins before the batch reads the record back.
    const std::string entry = " +other.1:s:3600000:0:0:1:-:-@elsewhere:1:1";
    single.ask(fmt::format("append {} 0 0 {}\r\n{}", key, entry.size(), entry));
  };
  mcl::LockSet set(client_of_single(), {"a", "b", "c"}, reader);
  set.lock();
  single.after_command = nullptr;
  EXPECT_EQ(appends, 0);
}

TEST_F(SetBatches, AReaderJoinsWithANewIdIfItsFirstEntryIsGone) {
  std::string first_id;
  single.after_command = [&](std::string_view command, std::string_view key) {
    if (command != "add" || !key.ends_with(":b")) return;
    // Before the batch reads the entry back, it expires and another reader takes its place.
    const std::string record = single.get(std::string(key));
    const std::size_t start = record.find('+') + 1;
    first_id = record.substr(start, record.find(':') + 1 - start);
    store(single, "b", "mcl2 0 +other.1:s:3600000:0:0:1:-:-@elsewhere:1:1");
  };
  mcl::LockSet set(client_of_single(), {"a", "b", "c"}, reader);
  set.lock();
  single.after_command = nullptr;
  EXPECT_EQ(single.get("memcachedlock:b").find(first_id), std::string::npos);
}

TEST_F(SetBatches, JoinNoReadersAtAServerThatMayHaveRestarted) {
  const mcl::MemcachedClient own = client_of_single();
  const sim::Process holder = hold_set(single.address(), {"a", "b", "c"}, reader, 1s);
  const std::string before = single.get("memcachedlock:c");
  single.ask("delete memcachedlock:^server");
  EXPECT_FALSE(mcl::LockSet(own, {"a", "b", "c"}, reader).try_lock_for(10ms));
  EXPECT_EQ(single.get("memcachedlock:c"), before);
}

TEST_F(SetBatches, ARollbackNotifiesTheWaiterThatGetsTheSlot) {
  const std::string full = key_at(servers[0], "b");
  const std::vector keys{key_at(servers[1], "a"), full, key_at(servers[1], "c")};
  const sim::Process first = hold_set(list, keys, semaphore, 2s);
  const sim::Process second = hold_set(list, {full}, semaphore, 2s);
  sim::Time granted_at{};
  const sim::Process waiter([&] {
    mcl::Lock lock(new_client(), keys.back(), {.interval = 1s, .slots = 2});
    sim::sleep(100ms);
    lock.lock();
    granted_at = sim::now();
  });
  servers[0].pause(700ms);
  EXPECT_FALSE(mcl::LockSet(client, keys, semaphore).try_lock_for(10ms));
  const sim::Time rolled_back_at = sim::now();
  waiter.join();
  EXPECT_LT(granted_at, rolled_back_at + 2ms);
}

TEST_F(SetBatches, CallNoObserverBetweenFindingReadersAndJoiningThem) {
  struct Hook final : mcl::Observer {
    void on_event(const mcl::Event& /*event*/) override {}
    void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*time*/) override {
      if (call) std::exchange(call, nullptr)();
    }
    std::function<void()> call;
  };
  const auto hook = std::make_shared<Hook>();
  const mcl::MemcachedClient observed(single.address(), {.observer = hook});
  connect(observed);
  const sim::Process holder = hold_set(single.address(), {"a", "b", "c"}, reader, 1s);

  // A child that this observer forked would otherwise join with its parent's acquisition ids.
  const std::string before = single.get("memcachedlock:c");
  hook->call = [&] { EXPECT_NE(single.get("memcachedlock:c"), before); };
  lock_once(mcl::LockSet(observed, {"a", "b", "c"}, reader));
  EXPECT_FALSE(hook->call);
}

TEST_F(SetBatches, AJoinWithoutAResponseIsRemoved) {
  const sim::Process holder = hold_set(single.address(), rows(5), semaphore, 20s);
  mcl::LockSet set(client_of_single(), rows(5), semaphore);
  single.delay_after("append", 1'500ms);
  EXPECT_THROW(set.lock(), mcl::Unavailable);
  sim::sleep(5s);
  EXPECT_TRUE(set.try_lock());
}

TEST_F(SetBatches, UnlockNotifiesAWaiterThatArrivesBetweenTwoPackets) {
  const mcl::MemcachedClient own = client_of_single();
  const auto is_held = [&](const std::string& key) {
    return !single.get("memcachedlock:" + key).empty();
  };
  int waiter_count = 0;
  for (int step = 1; step < 1000 && waiter_count == 0; ++step) {
    const auto keys = rows(32, fmt::format("step{}/", step));
    mcl::LockSet set(own, keys);
    set.lock();
    const sim::Time stall_end = sim::now() + 100ms;
    const sim::Process waiter([&] {
      sim::sleep(10ms);
      const bool has_sent_only_first_packet = !is_held(keys[0]) && is_held(keys[16]);
      if (!has_sent_only_first_packet) return;
      ++waiter_count;
      lock_once(mcl::Lock(mcl::MemcachedClient(single.address()), keys[31], {.interval = 1s}));
      EXPECT_LT(sim::now(), stall_end + 5ms);
    });
    sim::stall_at_step(step, 100ms);
    set.unlock();
  }
  EXPECT_EQ(waiter_count, 1);
}

// Failing servers

TEST_F(SetBatches, HoldNoHealthyKeyWhileAServerIsKnownToHang) {
  const std::string healthy = key_at(servers[0], "a");
  mcl::LockSet set(client, {healthy, key_at(servers[1], "z")});
  servers[1].pause();
  EXPECT_THROW(set.lock(), mcl::Unavailable);
  const std::jthread doomed([&] { EXPECT_THROW(set.lock(), mcl::Unavailable); });
  sim::sleep(500ms);
  EXPECT_FALSE(is_stored(healthy));
}

TEST_F(SetBatches, DoNotTouchHealthyKeysBehindADeadServer) {
  const std::string healthy = key_at(servers[1], "z");
  const std::string dead = key_at(servers[0], "b");
  mcl::LockSet set(client, {key_at(servers[2], "a"), dead, healthy});
  servers[0].stop();
  EXPECT_FALSE(writes_to(healthy, [&] { EXPECT_THROW(set.lock(), mcl::Unavailable); }));
}

TEST_F(SetBatches, DoNotTouchKeysBehindOneThatHasFailedEarly) {
  const std::string last = key_at(servers[1], "z");
  mcl::LockSet set(
      client, {key_at(servers[2], "a"), key_at(servers[1], "b"), key_at(servers[0], "c"), last});
  servers[0].pause();
  EXPECT_THROW(set.lock(), mcl::Unavailable);
  EXPECT_FALSE(writes_to(last, [&] { EXPECT_THROW(set.lock(), mcl::Unavailable); }));
}

TEST_F(SetBatches, AsynchronousSetsWaitForAHungServerInItsOwnThreads) {
  servers[1].pause();
  std::deque<mcl::LockSet> sets;
  std::deque<event_loop::Acquire> pending;
  // There are more sets than a pool has threads.
  for (const std::string& row : rows(400)) {
    const std::vector keys{key_at(servers[0], "a" + row), key_at(servers[1], "z" + row)};
    pending.emplace_back(sets.emplace_back(client, keys), event_loop::Limit());
  }
  sim::sleep(100ms);
  mcl::Lock healthy(client, key_at(servers[0]));
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(event_loop::acquire(healthy).get()); }), 10ms);
  for (event_loop::Acquire& each : pending) EXPECT_THROW(each.get(), mcl::Unavailable);
}

TEST_F(SetBatches, AFailOpenSetWaitsForAHungServerOnce) {
  const auto keys = rows(300);
  const auto is_healthy = [&](const std::string& key) {
    return client.server_of(key).to_string() != servers[0].address();
  };
  const std::string first = key_at(servers[1], "a");
  const std::string second = key_at(servers[1], "b");
  const sim::Process one = hold_set(list, {first}, {}, 50ms);
  const sim::Process other = hold_set(list, {second}, {}, 100ms);
  auto all_keys = keys;
  all_keys.insert(all_keys.end(), {first, second});
  mcl::LockSet set(client, all_keys, {.on_unavailable = mcl::OnUnavailable::proceed});
  servers[0].pause();

  const int round_trips = round_trips_of(
      [&] { EXPECT_TRUE(sim::is_within(sim::time_of([&] { set.lock(); }), 1s, 1'500ms)); });
  EXPECT_LE(round_trips, 40);
  for (const std::string& key : keys) EXPECT_EQ(is_stored(key), is_healthy(key)) << key;
}

TEST_F(SetBatches, AMajoritySetPreparesNothingForAServerThatIsKnownToHang) {
  servers[0].pause();
  connect(client, majority);
  const int errors = recorder->count(mcl::EventKind::unavailable);
  servers[1].host().lag = 20ms;
  mcl::LockSet set(client, rows(60), majority);
  EXPECT_LT(sim::time_of([&] { set.lock(); }), 200ms);
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), errors);
}

TEST_F(SetBatches, AMajoritySetReportsTheServerThatHasTimedOut) {
  servers[0].pause();
  mcl::LockSet set(client, rows(60), majority);
  set.lock();
  EXPECT_GT(recorder->count(mcl::EventKind::unavailable), 0);
}

TEST_F(SetBatches, ASetContactsAServerAgainAfterAWait) {
  const std::string last = key_at(servers[0], "z");
  const std::string first = key_at(servers[1], "a");
  const sim::Process holder = hold_set(list, {first}, {}, 3s);
  mcl::LockSet set(client, {first, last});
  const std::jthread waiter([&] { EXPECT_NO_THROW(set.lock()); });
  // During the wait, another set times out at the server of the last key, which then recovers.
  servers[0].pause(2'900ms);
  sim::sleep(1'800ms);
  EXPECT_THROW(lock_once(mcl::LockSet(client, {key_at(servers[0], "x"), key_at(servers[0], "y")})),
               mcl::Unavailable);
}

TEST_F(SetBatches, AMajoritySetOutlastsAShortSilenceOfAllServers) {
  for (sim::Server& server : servers) server.pause(1'300ms);
  mcl::LockSet set(client, rows(10), majority);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { set.lock(); }), 1'300ms, 1'400ms));
}

TEST_F(SetBatches, AMajoritySetDoesNotTimeOutOnAnOldResponse) {
  // The first two replicas of these keys are on the first two servers.
  const std::string first = key_at(servers[0], "a");
  const std::string last = key_at(servers[0], "z");
  const sim::Process holder = hold_set(list, {last}, majority, 50ms);
  servers[2].pause();
  mcl::LockSet set(client, {first, key_at(servers[2], "b"), last}, majority);
  EXPECT_TRUE(set.try_lock_for(200ms));
}

TEST_F(SetBatches, AnAsynchronousMajoritySetGetsFreeKeysWhileAServerHangs) {
  servers[0].pause();
  mcl::LockSet set(client, rows(60), majority);
  EXPECT_TRUE(event_loop::acquire(set, 50ms).get());
}

TEST_F(SetBatches, AMajoritySetAvoidsALaggingServerUntilAnotherOneFails) {
  servers[0].host().lag = 50ms;
  for (int round = 0; round < 10; ++round, sim::sleep(2s)) connect(client, majority);
  mcl::LockSet set(client, rows(60), majority);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { set.lock(); }), 0ms, 10ms));
  EXPECT_EQ(set.release(), mcl::Release::released);

  servers[1].stop();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { set.lock(); }), 50ms, 500ms));
}

TEST_F(SetBatches, AMajoritySetIsBatchedDuringTheRestartGuardOfOneServer) {
  servers[0].restart();
  for (int round = 0; round < 3; ++round, sim::sleep(2s)) connect(client, majority);
  mcl::LockSet set(client, rows(100), majority);
  EXPECT_LE(round_trips_of([&] { set.lock(); }), 8);
}

TEST_F(SetBatches, AMajoritySetThatDiscoversARestartStaysBatched) {
  servers[0].restart();
  mcl::LockSet set(client, rows(100), majority);
  EXPECT_LE(round_trips_of([&] { set.lock(); }), 50);
}

TEST_F(SetBatches, AMajoritySetThatDiscoversAFlushStaysBatched) {
  servers[0].ask("flush_all");
  mcl::LockSet set(client, rows(100), majority);
  EXPECT_LE(round_trips_of([&] { set.lock(); }), 50);
}

TEST_F(SetBatches, AMajoritySetGetsFreeKeysAlthoughItsBatchExpiresDuringADiscovery) {
  sim::faults.latency = 12ms;
  const std::vector keys{key_at(servers[0], "a"), key_at(servers[0], "b")};
  servers[0].ask("flush_all");
  mcl::LockSet set(client, keys, {.timeout = 1s, .renew = false, .majority = true});
  EXPECT_TRUE(set.try_lock_for(500ms));
}

// Repairs

TEST_F(SetBatches, TheThirdReplicasOfALargeSetNeedFewThreads) {
  sim::faults.latency = 1ms;
  const auto keys = rows(200);
  const int threads_before = sim::this_host().threads_started;
  mcl::LockSet set(client, keys, {.renew = true, .majority = true});
  set.lock();
  sim::sleep(800ms);
  EXPECT_LE(sim::this_host().threads_started - threads_before, 90);
  for (const std::string& key : keys) EXPECT_TRUE(is_stored("^2^" + key)) << key;
}

TEST_F(SetBatches, TheLimitOnRepairsDelaysThemOnlyBrieflyAtDistantServers) {
  sim::faults.latency = 25ms;
  const auto keys = rows(600);
  mcl::LockSet set(client, keys, {.renew = true, .majority = true});
  set.lock();
  sim::sleep(1'900ms);
  for (const std::string& key : keys) EXPECT_TRUE(is_stored("^2^" + key)) << key;
}

TEST_F(SetBatches, RepairsThatWaitForAHolderDoNotDelayTheOthers) {
  const auto keys = rows(120);
  for (const std::string& key : std::span(keys).first(100)) {
    for (const sim::Server& server : servers) store(server, "^2^" + key, foreign_holder);
  }
  mcl::LockSet set(client, keys, {.renew = true, .majority = true});
  set.lock();
  sim::sleep(800ms);
  for (const std::string& key : std::span(keys).last(20))
    EXPECT_TRUE(is_stored("^2^" + key)) << key;
}

}  // namespace
}  // namespace set_batches_test
