// LockSet, and decorators whose key function returns several keys. They lock all keys or none, in
// one order.
#include <gtest/gtest.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <functional>
#include <list>
#include <mutex>
#include <random>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace lock_set_test {
namespace {

class Sets : public testing::Test {
 protected:
  Sets() {
    mcl::ClientOptions options;
    options.observer = recorder;
    client.emplace(patient_client(server.address(), options));
  }
  /// A key whose home server is `server`.
  static std::string key_at(const mcl::MemcachedClient& client, const LocalServer& server,
                            const std::string& begin = "k") {
    for (int i = 0;; ++i) {
      std::string key = begin + std::to_string(i);
      if (client.server_of(key).to_string() == server.address()) return key;
    }
  }
  [[nodiscard]] bool is_free(const std::string& key) const { return !mcl::inspect(watching, key); }
  /// Waits, because unlock() does not wait for the removal of its items.
  [[nodiscard]] bool are_free(const std::vector<std::string>& keys) const {
    return eventually([&] {
      return std::all_of(keys.begin(), keys.end(), [&](const auto& key) { return is_free(key); });
    });
  }

  LocalServer server;
  const mcl::MemcachedClient watching = patient_client(server.address());
  std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  std::optional<mcl::MemcachedClient> client;
};

TEST_F(Sets, HoldAllOfTheirKeys) {
  mcl::LockSet set(*client, {"b", "a", "b"});
  EXPECT_EQ(set.keys(), (std::vector<std::string>{"b", "a"}));
  EXPECT_FALSE(set.owns_lock());
  set.lock();
  EXPECT_TRUE(set.owns_lock());
  EXPECT_GT(set.remaining(), 10s);
  EXPECT_FALSE(mcl::Lock(*client, "a").try_lock());
  EXPECT_FALSE(mcl::Lock(*client, "b").try_lock());
  EXPECT_TRUE(set.fencing_token("a"));
  EXPECT_TRUE(set.fencing_token("b"));
  EXPECT_NE(set.fencing_token("a"), set.fencing_token("b"));
  EXPECT_EQ(set.lease().fencing_token("a"), set.fencing_token("a"));
  EXPECT_THROW(set.lock(), std::system_error);
  EXPECT_TRUE(set.owns_lock());
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_TRUE(are_free({"a"}));
  EXPECT_TRUE(are_free({"b"}));
  EXPECT_THROW((void)set.release(), std::system_error);
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired), 2);
  EXPECT_EQ(recorder->count(mcl::EventKind::released), 2);
}

// Promise: a set that gives up reports the release of each key that it had. A program that counts
// held locks by events would otherwise count them for ever.
TEST_F(Sets, EachKeyGivenUpIsReportedAsReleased) {
  mcl::Lock other(*client, "b");
  other.lock();
  mcl::LockSet set(*client, {"a", "b", "c"});
  EXPECT_FALSE(set.try_lock());
  EXPECT_FALSE(set.try_lock_for(20ms));
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired),
            recorder->count(mcl::EventKind::released) + 1);  // `other` is still held
}

TEST_F(Sets, TakeAnyRange) {
  const std::array<const char*, 2> array{"a", "b"};
  const std::list<std::string> list{"c", "d"};
  mcl::LockSet one(*client, array);
  mcl::LockSet two(*client, list);
  mcl::LockSet three(*client, std::vector<std::string_view>{"e"});
  const std::scoped_lock all(one, two, three);
  EXPECT_FALSE(is_free("a") || is_free("d") || is_free("e"));
}

TEST_F(Sets, RefuseWhatTheyCannotHoldBeforeAnyRequest) {
  EXPECT_THROW((void)mcl::LockSet(*client, std::vector<std::string>{}), mcl::InvalidKey);
  EXPECT_THROW((void)mcl::LockSet(*client, {"a", ""}), mcl::InvalidKey);
  std::vector<std::string> many;
  for (int i = 0; i < 10'000; ++i) many.push_back(std::to_string(i));
  EXPECT_THROW((void)mcl::LockSet(*client, many), mcl::InvalidKey);
  EXPECT_THROW((void)mcl::LockSet(*client, {"a"}, {.timeout = 0ms}), mcl::InvalidOption);
  EXPECT_EQ(recorder->round_trips(), 0);
}

TEST_F(Sets, TakeManyKeys) {
  std::vector<std::string> many;
  for (int i = 0; i < 1'000; ++i) many.push_back(std::to_string(i));
  mcl::LockSet set(*client, many);
  set.lock();
  EXPECT_TRUE(set.extend());
  EXPECT_EQ(set.release(), mcl::Release::released);
  for (const std::string& key : many) ASSERT_TRUE(are_free({key})) << key;
}

TEST_F(Sets, HoldNothingWhereOneKeyIsHeldByAnother) {
  mcl::Lock other(*client, "b");
  other.lock();
  mcl::LockSet set(*client, {"a", "b", "c"});
  EXPECT_FALSE(set.try_lock());
  EXPECT_FALSE(set.owns_lock());
  EXPECT_TRUE(eventually([&] { return is_free("a") && is_free("c"); }));
  EXPECT_FALSE(set.try_lock_for(20ms));
  EXPECT_TRUE(eventually([&] { return is_free("a") && is_free("c"); }));
  std::stop_source stop;
  stop.request_stop();
  EXPECT_THROW(set.lock(stop.get_token()), mcl::Cancelled);
  EXPECT_TRUE(eventually([&] { return is_free("a") && is_free("c"); }));
  EXPECT_EQ(other.release(), mcl::Release::released);
  EXPECT_TRUE(set.try_lock_for(20s));
}

TEST_F(Sets, OfManyThreadsWithRandomPairsEndWithoutACircle) {
  constexpr int keys = 4;
  std::array<std::atomic<int>, keys> inside{};
  std::vector<std::thread> threads;
  for (unsigned seed = 0; seed < 6; ++seed) {
    threads.emplace_back([&, seed] {
      std::minstd_rand random(seed + 1);
      for (int round = 0; round < 40; ++round) {
        const auto one = random() % keys;
        const auto two = random() % keys;
        mcl::LockSet set(*client, {std::to_string(one), std::to_string(two)});
        set.lock();
        EXPECT_EQ(++inside[one], 1);
        if (one != two) {
          EXPECT_EQ(++inside[two], 1);
        }
        --inside[one];
        if (one != two) --inside[two];
      }
    });
  }
  for (std::thread& thread : threads) thread.join();
  for (int i = 0; i < keys; ++i) EXPECT_TRUE(are_free({std::to_string(i)}));
}

TEST_F(Sets, AreLostTogether) {
  mcl::LockSet set(*client, {"a", "b"});
  set.lock();
  const mcl::Lease lease = set.lease();
  const std::stop_token lost = lease.lost();
  EXPECT_FALSE(lost.stop_requested());
  (void)server.ask("delete memcachedlock:b\r\n");
  EXPECT_FALSE(set.extend());
  EXPECT_TRUE(lost.stop_requested());
  EXPECT_FALSE(lease.owns_lock());
  EXPECT_EQ(lease.remaining(), 0ms);
  EXPECT_EQ(set.release(), mcl::Release::lost);
  EXPECT_TRUE(eventually([&] { return is_free("a"); }));
}

TEST_F(Sets, AFlushIsNotTakenForARelease) {
  mcl::LockSet set(*client, {"a", "b"}, {.restart_guard = mcl::RestartGuard::off});
  set.lock();
  server.flush({"a", "b"});
  EXPECT_EQ(set.release(), mcl::Release::lost);
}

TEST_F(Sets, OfServersThatAreAwayHoldNothing) {
  LocalServer second;
  const auto both = patient_client(server.address() + "," + second.address());
  std::vector<std::string> keys;
  for (int i = 0; i < 20; ++i) keys.push_back(std::to_string(i));
  mcl::LockSet set(both, keys);
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
  second.stop();
  EXPECT_THROW(set.lock(), mcl::Unavailable);
  for (const std::string& key : keys) {
    EXPECT_TRUE(eventually([&] { return server.get("memcachedlock:" + key).empty(); })) << key;
  }
}

// Fault: an operator frees one key of a set, and another client may acquire it. Promise: the
// release reports that key as lost, and releases the others.
TEST_F(Sets, AKeyThatAnotherHasTakenIsLost) {
  for (const bool taken : {false, true}) {
    mcl::LockSet set(*client, {"a", "b", "c"});
    set.lock();
    EXPECT_EQ(mcl::break_lock(watching, *mcl::inspect(watching, "b")), mcl::Broken::freed);
    mcl::Lock other(watching, "b");
    if (taken) other.lock();
    EXPECT_EQ(set.release(), mcl::Release::lost);
    EXPECT_EQ(set.lost_keys(), std::vector<std::string>{"b"});
    EXPECT_TRUE(are_free({"a", "c"}));
    EXPECT_EQ(other.owns_lock(), taken);
  }
  const auto write = mcl::with_lock(
      *client,
      [] {
        return std::vector{"a", "b"};
      },
      [&] { (void)server.ask("delete memcachedlock:b\r\n"); });
  try {
    write();
    FAIL();
  } catch (const mcl::LeaseLost& error) {
    EXPECT_EQ(error.key(), "b");
  }
}

// Promise: if a set can't acquire one of its keys, it frees the others at once.
TEST_F(Sets, AFailedAcquireFreesItsKeysAtOnce) {
  mcl::Lock other(*client, "a");
  other.lock();
  for (int round = 0; round < 50; ++round) {
    mcl::LockSet set(*client, {"a", "b", "c"});
    EXPECT_FALSE(set.try_lock());
    EXPECT_TRUE(are_free({"b", "c"}));
  }
}

// Promise: a set that gives up a shared key leaves its other readers alone.
TEST_F(Sets, GivingUpLeavesOtherReadersAlone) {
  mcl::Lock reading(*client, "a", {.mode = mcl::Mode::shared});
  reading.lock();
  mcl::Lock other(*client, "b");
  other.lock();
  mcl::LockSet set(*client, {"a", "b", "c"}, {.mode = mcl::Mode::shared});
  for (int round = 0; round < 5; ++round) {
    EXPECT_FALSE(set.try_lock());
    EXPECT_FALSE(mcl::Lock(watching, "a").try_lock());
  }
  EXPECT_TRUE(reading.extend());
  EXPECT_EQ(reading.release(), mcl::Release::released);
}

// Promise: a release reports no loss, although other processes acquire and release its keys between
// its two requests.
TEST_F(Sets, AReleaseIsNoLossWhileOthersTry) {
  std::vector<std::string> keys;
  for (int i = 0; i < 8; ++i) keys.push_back(std::to_string(i));
  const Shared<std::atomic<bool>> done;
  std::vector<pid_t> children;
  for (int i = 0; i < 2; ++i) {
    children.push_back(in_child([&, i] {
      const auto mine = patient_client(server.address());
      mcl::Lock lock(mine, std::to_string(i));
      while (!*done) {
        if (lock.try_lock() && lock.release() != mcl::Release::released) return false;
      }
      return true;
    }));
  }
  mcl::LockSet set(*client, keys);
  for (int held = 0; held < 200;) {
    if (!set.try_lock()) continue;
    ++held;
    ASSERT_EQ(set.release(), mcl::Release::released) << held;
  }
  *done = true;
  for (const pid_t child : children) EXPECT_TRUE(ended_well(child));
}

TEST_F(Sets, ProcessesThatWantTheSameKeysTakeTurns) {
  constexpr int processes = 4;
  constexpr int rounds = 50;
  std::vector<pid_t> children;
  for (int i = 0; i < processes; ++i) {
    children.push_back(in_child([&] {
      const auto mine = patient_client(server.address());
      mcl::LockSet set(mine, {"a", "b", "c"}, {.timeout = 10min});
      for (int round = 0; round < rounds; ++round) {
        set.lock();
        std::this_thread::sleep_for(100us);
        if (set.release() != mcl::Release::released) return false;
      }
      return true;
    }));
  }
  for (const pid_t child : children) EXPECT_TRUE(ended_well(child));
  EXPECT_TRUE(are_free({"a", "b", "c"}));
}

TEST_F(Sets, AFailedAcquireIgnoresAtLeast) {
  mcl::Lock other(*client, "b");
  other.lock();
  mcl::LockSet set(*client, {"a", "b"}, {.timeout = 1h, .at_least = 1h});
  EXPECT_FALSE(set.try_lock());
  EXPECT_TRUE(are_free({"a"}));
  EXPECT_FALSE(set.try_lock_for(10ms));
  EXPECT_TRUE(are_free({"a"}));
}

TEST_F(Sets, TokensAreOfTheirKeysOnly) {
  mcl::LockSet set(*client, {"a", "b"});
  EXPECT_FALSE(set.fencing_token("a"));
  set.lock();
  EXPECT_TRUE(set.fencing_token("a"));
  EXPECT_THROW((void)set.fencing_token("c"), mcl::InvalidKey);
  const mcl::Lease lease = set.lease();
  EXPECT_THROW((void)lease.fencing_token("c"), mcl::InvalidKey);
  EXPECT_THROW((void)lease.fencing_token(), mcl::InvalidKey) << "which one?";
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_FALSE(set.fencing_token("a"));
  EXPECT_TRUE(lease.fencing_token("a"));
  mcl::LockSet one(*client, {"a"});
  one.lock();
  EXPECT_EQ(one.lease().fencing_token(), one.fencing_token("a"));
  mcl::Lock lock(*client, "b", {.scope = "s"});
  lock.lock();
  EXPECT_EQ(lock.lease().fencing_token("b"), lock.fencing_token());
  EXPECT_THROW((void)lock.lease().fencing_token("a"), mcl::InvalidKey);
  EXPECT_FALSE(mcl::Lease().fencing_token("a"));
}

// Promise: a set that is held without protection is entered again without asking the dead server.
TEST_F(Sets, AreEnteredAgainWhereTheyRunUnlocked) {
  server.stop();
  mcl::LockSet set(*client, {"a", "b"}, {.on_unavailable = mcl::OnUnavailable::proceed},
                   mcl::LockType::rlock);
  set.lock();
  const int before = recorder->count(mcl::EventKind::proceeded_unlocked);
  EXPECT_EQ(before, 2);
  set.lock();
  EXPECT_EQ(recorder->count(mcl::EventKind::proceeded_unlocked), before);
  EXPECT_FALSE(set.extend());
  for (int depth = 2; depth > 0; --depth) EXPECT_EQ(set.release(), mcl::Release::unavailable);
  EXPECT_THROW((void)set.release(), std::system_error);
}

TEST_F(Sets, MoveWithWhatTheyHold) {
  mcl::LockSet set(*client, {"a", "b"});
  set.lock();
  mcl::LockSet moved = std::move(set);
  EXPECT_TRUE(moved.owns_lock());
  moved = mcl::LockSet(*client, {"c"});
  EXPECT_TRUE(are_free({"a", "b"}));
}

TEST_F(Sets, AreNotHeldInAForkedChild) {
  mcl::LockSet set(*client, {"a", "b"});
  set.lock();
  EXPECT_TRUE(ended_well(in_child([&] {
    if (set.owns_lock() || set.try_lock()) return false;
    return true;
  })));
  EXPECT_TRUE(set.owns_lock());
  EXPECT_FALSE(is_free("a"));
  EXPECT_EQ(set.release(), mcl::Release::released);
}

TEST_F(Sets, MayBeSharedOrOfSlots) {
  mcl::LockSet one(*client, {"a", "b"}, {.mode = mcl::Mode::shared});
  mcl::LockSet two(*client, {"a", "c"}, {.mode = mcl::Mode::shared});
  one.lock();
  EXPECT_TRUE(two.try_lock());
  EXPECT_FALSE(mcl::Lock(*client, "a").try_lock());
}

struct Account {
  std::string name;
  int sum = 0;
};

TEST_F(Sets, DecoratorsLockAllKeysOfACall) {
  const auto keys = [](const Account& from, const Account& to, int) {
    return std::array<std::string, 2>{from.name, to.name};
  };
  Account ann{"ann", 10};
  Account bob{"bob", 0};
  const auto move = mcl::with_lock(*client, keys, [&](Account& from, Account& to, int sum) {
    EXPECT_FALSE(is_free(from.name) || is_free(to.name));
    from.sum -= sum;
    to.sum += sum;
    return from.sum;
  });
  EXPECT_EQ(move(ann, bob, 3), 7);
  EXPECT_EQ(move(ann, ann, 1), 7);
  EXPECT_TRUE(are_free({"ann", "bob"}));
  const auto with_lease = mcl::with_lock(
      *client, keys, [](const mcl::Lease& lease, const Account& from, const Account&, int) {
        return lease.fencing_token(from.name);
      });
  EXPECT_TRUE(with_lease(ann, bob, 0));
  const auto none = mcl::with_lock(
      *client, [] { return std::vector<std::string>{}; }, [] {});
  EXPECT_THROW(none(), mcl::InvalidKey);
  int unlocked = 0;
  mcl::with_lock(
      *client, [] { return std::optional<std::vector<std::string>>(); }, [&] { ++unlocked; })();
  EXPECT_EQ(unlocked, 1);
}

TEST_F(Sets, RlocksOfManyKeysAreEnteredAgain) {
  int depth = 0;
  std::function<void()> recurse;
  const auto wrapped = mcl::with_rlock(
      *client,
      [] {
        return std::vector{"a", "b"};
      },
      [&] {
        mcl::RLock one(*client, "b");
        EXPECT_TRUE(one.try_lock());
        if (++depth < 3) recurse();
      });
  recurse = wrapped;
  recurse();
  EXPECT_EQ(depth, 3);
  EXPECT_TRUE(are_free({"a", "b"}));
}

TEST_F(Sets, ZlocksOfManyKeysRunAgainOnConflict) {
  int runs = 0;
  const auto wrapped = mcl::with_zlock<Conflict>(
      *client,
      [] {
        return std::vector{"a", "b"};
      },
      [&](const mcl::Lease& lease) {
        EXPECT_TRUE(lease.owns_lock());
        EXPECT_FALSE(is_free("a") || is_free("b"));
        if (++runs < 3) throw Conflict{};
        return runs;
      });
  EXPECT_EQ(wrapped(), 3);
  EXPECT_TRUE(are_free({"a", "b"}));
}

TEST_F(Sets, ZlocksOfManyKeysAreReservedForTheRetry) {
  mcl::ZLockOptions options;
  options.transaction = mcl::Transaction::outside;
  options.reservation = 20s;
  int runs = 0;
  const auto wrapped = mcl::with_zlock<Conflict>(
      *client,
      [] {
        return std::vector{"a", "b"};
      },
      [&] {
        if (++runs == 1) throw Conflict{};
      },
      options);
  EXPECT_THROW(wrapped(), Conflict);
  EXPECT_FALSE(mcl::Lock(*client, "a").try_lock());
  EXPECT_FALSE(mcl::Lock(*client, "b").try_lock());
  EXPECT_NO_THROW(wrapped());
  EXPECT_EQ(runs, 2);
  EXPECT_TRUE(are_free({"a", "b"}));
}

TEST_F(Sets, ZlocksOfManyKeysGoOnWithoutMemcached) {
  server.stop();
  int runs = 0;
  mcl::with_zlock<Conflict>(
      *client,
      [] {
        return std::vector{"a", "b"};
      },
      [&](const mcl::Lease& lease) {
        EXPECT_FALSE(lease.owns_lock());
        ++runs;
      })();
  EXPECT_EQ(runs, 1);
}

/// Calls a function when a wait begins, at each extension, and at each release.
class Calls : public mcl::Observer {
 public:
  void on_event(const mcl::Event& event) override {
    const bool is_wanted = event.kind == mcl::EventKind::contended ||
                           event.kind == mcl::EventKind::extended ||
                           event.kind == mcl::EventKind::released;
    if (is_wanted && what) what();
  }
  std::function<void()> what;
};

// Promise: an observer is called by the thread that extends or releases the set, even if several
// servers are asked at once. So it can use that thread's thread_local data.
TEST_F(Sets, ObserversAreCalledByTheThreadThatAsks) {
  LocalServer second;
  const auto calls = std::make_shared<Calls>();
  const auto of_both =
      patient_client(server.address() + "," + second.address(), {.observer = calls});
  mcl::LockSet set(of_both, {key_at(of_both, server), key_at(of_both, second)});
  set.lock();
  const auto caller = std::this_thread::get_id();
  int by_caller = 0;
  calls->what = [&] { by_caller += std::this_thread::get_id() == caller ? 1 : 0; };
  EXPECT_TRUE(set.extend());
  EXPECT_EQ(by_caller, 2);
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(by_caller, 4);
}

TEST_F(Sets, AnObserverMayForkWhileSeveralServersAreAsked) {
  LocalServer second;
  const auto calls = std::make_shared<Calls>();
  const auto of_both =
      patient_client(server.address() + "," + second.address(), {.observer = calls});
  mcl::LockSet set(of_both, {key_at(of_both, server), key_at(of_both, second)});
  set.lock();
  pid_t child = -1;
  calls->what = [&] {
    if (child == -1) child = fork();
  };
  const mcl::Release outcome = set.release();
  if (child == 0) _exit(0);
  EXPECT_EQ(outcome, mcl::Release::released);
  EXPECT_TRUE(ended_well(child));
}

// Fault: an observer forks while another thread renews what the set holds at a second server.
// Promise: the child does not wait for threads that it does not have.
TEST_F(Sets, AnObserverMayForkWhileASetWaits) {
  LocalServer second;
  const auto calls = std::make_shared<Calls>();
  const mcl::MemcachedClient of_both(
      server.address() + "," + second.address(),
      {.operation_timeout = 200ms, .restart_window = 0s, .observer = calls});
  const std::string last = "z";  // the last one in the order of locking
  LocalServer& silent = of_both.server_of(last).to_string() == server.address() ? second : server;
  LocalServer& well = &silent == &server ? second : server;
  mcl::Lock holder(patient_client(server.address() + "," + second.address()), last);
  holder.lock();
  mcl::LockSet set(of_both, {key_at(of_both, silent), key_at(of_both, well), last},
                   {.timeout = 1h, .renew = false});
  bool is_paused = false;
  pid_t child = -1;
  calls->what = [&] {
    if (!std::exchange(is_paused, true)) return silent.pause();  // the set has begun to wait
    if (child == -1 && (child = fork()) == 0) alarm(60);         // ends a child that hangs
  };
  ASSERT_TRUE(eventually([&] {  // a stall may end a try before the observer has forked
    if (std::exchange(is_paused, false)) silent.resume();
    try {
      (void)set.try_lock_for(400ms);
    } catch (const mcl::Unavailable&) {
    }
    return child != -1;
  }));
  if (child == 0) _exit(0);
  EXPECT_TRUE(ended_well(child));
  silent.resume();
}

TEST_F(Sets, AreLockedAnewInAForkedChild) {
  mcl::LockSet set(*client, {"a", "b"});
  set.lock();
  const auto token = set.fencing_token("a");
  Signal released;
  const pid_t child = in_child([&] {
    released.wait();
    set.lock();
    return set.owns_lock() && set.fencing_token("a") > token &&
           set.release() == mcl::Release::released;
  });
  set.unlock();
  released.send();
  EXPECT_TRUE(ended_well(child));
}

// Promise: work under several keys runs without protection if an outer lock of its owner was lost,
// as it does under one key.
TEST_F(Sets, ZlocksOfManyKeysRunThoughOneIsLost) {
  mcl::ZLock<Conflict> outer(*client, "b");
  outer.lock();
  (void)server.ask("delete memcachedlock:b");
  EXPECT_FALSE(outer.extend());
  std::string text = "x";
  const auto run = mcl::with_zlock<Conflict>(
      *client,
      [] {
        return std::vector<std::string>{"a", "b"};
      },
      [&]() -> const std::string& { return text; });
  EXPECT_EQ(&run(), &text);
}

}  // namespace
}  // namespace lock_set_test
