// unlock() sends the removal of its entry, and does not wait for the answer.
#include <gtest/gtest.h>

#include <atomic>
#include <cstdlib>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/patient_client.hpp"
#include "support/queued.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace unlock_test {
namespace {

class Unlock : public testing::Test {
 protected:
  /// Cuts the removal by unlock() out of a request, and returns it.
  static std::string take_removal(std::string& request) {
    constexpr std::string_view end = " noreply\r\n\r\n";
    const auto begin = request.find("cas memcachedlock:key 0 2592001");
    if (begin == std::string::npos) return {};
    const auto line = request.find("\r\n", begin) + 4;  // with its empty value
    std::string removal = request.substr(begin, line - begin);
    if (!removal.ends_with(end)) return {};
    request.erase(begin, removal.size());
    return removal;
  }
  /// Starts a process that waits for the key without notifying the holder.
  pid_t waits_unnoticed() {
    return in_child([&] {
      const auto own = patient_client(server.address(), {.notify = false});
      mcl::Lock lock(own, "key");
      lock.lock();
      return lock.release() == mcl::Release::released;
    });
  }
  /// Acquires the key behind another process, which ends then. Calls `end` to release the key.
  void take_a_turn(mcl::Lock& lock, const std::function<void()>& end) {
    const pid_t other = in_child([&] {
      mcl::Lock its(patient_client(server.address()), "key", long_lease);
      its.lock();
      return eventually([&] { return queued(server) == 1; }) &&
             its.release() == mcl::Release::released;
    });
    EXPECT_TRUE(eventually([&] { return !server.get("memcachedlock:key").empty(); }));
    lock.lock();
    end();
    EXPECT_TRUE(ended_well(other));
    EXPECT_TRUE(is_free());
  }
  /// Takes turns until unlock() begins with a word. A busy machine may take too long for some.
  bool takes_turns(mcl::Lock& lock) {
    return eventually([&] {
      take_a_turn(lock, [&] {
        proxy.heal();
        lock.unlock();
      });
      const std::string requests = proxy.requests();
      return requests.find("\r\n -") < requests.find(" 2592001 ");
    });
  }
  [[nodiscard]] bool is_free(const std::string& key = "key") const {
    return server.has_lost("memcachedlock:" + key);
  }

  /// Whether the proxy has passed on a removal of "key" that asks for its answer.
  [[nodiscard]] bool has_waited() const {
    std::string requests = proxy.requests();
    return requests.find(" 2592001 ") != std::string::npos && take_removal(requests).empty();
  }
  static std::vector<std::string> many_keys(int count) {
    std::vector<std::string> keys;
    for (int i = 0; i < count; ++i) keys.push_back("k" + std::to_string(i));
    return keys;
  }

  std::mutex mutex;     // guards `removal`
  std::string removal;  // held back, to be sent late
  std::atomic<bool> was_late{false};
  LocalServer server;
  FaultProxy proxy{server.port()};
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client =
      patient_client(proxy.address(), {.restart_window = 0ms, .observer = recorder});
  const mcl::LockOptions long_lease{.timeout = 1h};
  /// In this time waiters may have come, so unlock() must know whether they can notify the holder.
  static constexpr auto long_hold = 10ms;
};

// Fault: memcached hangs. Promise: unlock() returns at once, also after a long hold.
TEST_F(Unlock, DoesNotWaitForTheServer) {
  mcl::Lock lock(client, "key", long_lease);
  mcl::LockSet set(client, {"a", "b", "c"}, long_lease);
  warm_up(client);
  const int before = recorder->count(mcl::EventKind::released);
  lock.lock();
  set.lock();
  std::this_thread::sleep_for(long_hold);
  server.pause();
  lock.unlock();
  set.unlock();
  EXPECT_EQ(recorder->count(mcl::EventKind::released) - before, 4);
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 0);
  server.resume();
  for (const char* const key : {"key", "a", "b", "c"}) EXPECT_TRUE(is_free(key)) << key;
}

// Promise: if unlock() must wait for many keys, they share their round trips.
TEST_F(Unlock, OfManyKeysSharesRoundTrips) {
  const auto keys = many_keys(30);
  mcl::LockSet set(client, keys, long_lease);
  set.lock();
  std::this_thread::sleep_for(long_hold);
  const int before = recorder->round_trips();
  set.unlock();
  EXPECT_LE(recorder->round_trips() - before, 4);
  for (const std::string& key : keys) EXPECT_TRUE(is_free(key)) << key;
}

// Promise: a client that is made for one lock leaves nothing to the background, so it ends with its
// last object, and closes its connection.
TEST_F(Unlock, TheFirstOfAClientWaits) {
  warm_up(client);
  proxy.heal();
  lock_once(mcl::Lock(patient_client(proxy.address()), "key"));
  EXPECT_TRUE(has_waited());
}

// Promise: a process that is forked for one job may end by _exit().
TEST_F(Unlock, TheFirstOfAForkedChildWaits) {
  warm_up(client);
  proxy.heal();
  EXPECT_TRUE(ended_well(in_child([&] {
    lock_once(mcl::Lock(client, "key"));
    return true;
  })));
  EXPECT_TRUE(has_waited());
}

// Promise: a reader does not count on being alone, because other readers don't notify it.
TEST_F(Unlock, OfAReaderWaitsAfterALongHold) {
  warm_up(client);
  mcl::Lock lock(client, "key", {.mode = mcl::Mode::shared});
  lock.lock();
  std::this_thread::sleep_for(long_hold);
  proxy.heal();
  lock.unlock();
  EXPECT_TRUE(has_waited());
}

// Promise: clients that take turns quickly leave by a word. The former holder is joining the queue
// again, so a `cas` would fail, and unlock() would not even notice.
TEST_F(Unlock, BeginsWithAWordIfClientsTakeTurns) {
  mcl::Lock lock(client, "key", long_lease);
  EXPECT_TRUE(takes_turns(lock));
}

// Fault: the record is deleted, after clients have taken turns. Promise: release() reports the loss
// of a lock that was free, or was held for long.
TEST_F(Unlock, TurnsHideNoLaterLoss) {
  mcl::Lock lock(client, "key", long_lease);
  const auto lose = [&] {
    EXPECT_EQ(server.ask("delete memcachedlock:key"), "DELETED\r\n");
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  };
  ASSERT_TRUE(takes_turns(lock));
  lock.lock();
  lose();
  take_a_turn(lock, [&] {
    std::this_thread::sleep_for(long_hold);
    lose();
  });
}

// Promise: after a waiter that came unnoticed, only one unlock() of a set waits.
TEST_F(Unlock, OfASetForgetsAWaiter) {
  mcl::LockSet set(client, {"key", "a", "b"}, long_lease);
  set.lock();
  const pid_t other = waits_unnoticed();
  ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_TRUE(ended_well(other));
  set.lock();
  set.unlock();
  set.lock();
  server.pause();
  set.unlock();
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 0);
  server.resume();
  EXPECT_TRUE(is_free());
}

// Fault: locks are released faster than the background thread can check. Promise: unlock() waits,
// so that checks don't pile up in front of renewals.
TEST_F(Unlock, WaitsIfTheChecksFallBehind) {
  const mcl::MemcachedClient hasty(server.address(),
                                   {.operation_timeout = 3 * limit_of_hangs, .observer = recorder});
  warm_up(hasty);
  std::vector<mcl::Lock> locks;
  for (const auto& key : many_keys(300)) locks.emplace_back(hasty, key, long_lease).lock();
  server.pause();
  for (mcl::Lock& lock : locks) {
    if (recorder->count(mcl::EventKind::unavailable) == 0) lock.unlock();
  }
  server.resume();
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 1);
}

// Fault: memcached is gone when the removal is checked. Promise: the observer is notified.
TEST_F(Unlock, ThatCanNotBeCheckedIsReported) {
  mcl::Lock lock(client, "key", long_lease);
  warm_up(client);
  lock.lock();
  server.stop();
  lock.unlock();
  EXPECT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::unavailable) > 0; }));
}

// Fault: the server list changes while the lock is held. Promise: it is free at both servers.
TEST_F(Unlock, LeavesBothServersOfAMove) {
  const LocalServer next;
  warm_up(client);
  (void)mcl::move_servers(client, next.address(), {.part = mcl::MoveOptions::Part::begin});
  mcl::Lock lock(client, "key", long_lease);
  lock.lock();
  EXPECT_FALSE(next.get("memcachedlock:key").empty());
  lock.unlock();
  EXPECT_TRUE(is_free());
  EXPECT_TRUE(next.has_lost("memcachedlock:key"));
}

// Promise: a waiter that the holder does not know of gets the lock soon, not when the lease ends.
TEST_F(Unlock, AnUnknownWaiterGetsTheLockSoon) {
  warm_up(client);
  mcl::Lock lock(client, "key", long_lease);
  lock.lock();
  const pid_t other = waits_unnoticed();
  ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));
  lock.unlock();
  EXPECT_TRUE(ended_well(other));
}

// Fault: the removal is lost. Promise: this process can acquire the lock again at once. If it does
// not, the lock is free soon.
TEST_F(Unlock, ALostRemovalIsMadeUpFor) {
  proxy.follow([](std::string& request) {
    (void)take_removal(request);
    return std::string();
  });
  warm_up(client);
  mcl::Lock lock(client, "key", long_lease);
  for (int i = 0; i < 100; ++i) {
    ASSERT_TRUE(lock.try_lock()) << i;
    lock.unlock();
  }
  EXPECT_TRUE(is_free());
}

// Fault: the removal arrives after the next acquire's request. Promise: that acquire keeps its
// lock.
TEST_F(Unlock, ALateRemovalTakesNothingAway) {
  proxy.follow([this](std::string& request) {
    const std::lock_guard guard(mutex);
    request += std::exchange(removal, {});
    if (!was_late) removal = take_removal(request);
    was_late = was_late || !removal.empty();
    return std::string();
  });
  warm_up(client);
  mcl::Lock lock(client, "key", long_lease);
  lock.lock();
  lock.unlock();
  ASSERT_TRUE(lock.try_lock());
  EXPECT_TRUE(lock.extend());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(was_late);
  EXPECT_TRUE(is_free());
}

// Fault: the answer to a release is lost, for a key that was contended before. Promise: the item is
// removed.
TEST_F(Unlock, AnUnansweredReleaseLeavesNoItem) {
  mcl::Lock lock(client, "key", long_lease);
  lock.lock();
  const pid_t other = waits_unnoticed();
  ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(ended_well(other));
  mcl::Lock hasty(mcl::MemcachedClient(proxy.address(), {.operation_timeout = limit_of_hangs}),
                  "key", long_lease);
  hasty.lock();
  proxy.arm({.fault = FaultProxy::Fault::hold_reply});
  EXPECT_EQ(hasty.release(), mcl::Release::unavailable);
  proxy.heal();
  EXPECT_TRUE(is_free());
}

// Fault: the server restarts right after unlock(). Promise: the lock can be acquired again, and no
// loss is reported.
TEST_F(Unlock, ARestartInBetweenDoesNoHarm) {
  mcl::Lock lock(client, "key", {.restart_guard = mcl::RestartGuard::off});
  lock.lock();
  lock.unlock();
  server.stop();
  server.start();
  EXPECT_TRUE(lock.try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

/// The parameter ends a process right after unlock(), while a client waits of which it does not
/// know.
class UnlockLast : public Unlock, public testing::WithParamInterface<void (*)(int)> {};

// Promise: the waiter gets the lock. At exit() the library completes the removal. A process that
// calls _Exit() has released nothing before, so unlock() waits for the answer.
TEST_P(UnlockLast, OthersGetTheLock) {
  const bool is_orderly = GetParam() == static_cast<void (*)(int)>(std::exit);
  const pid_t holder = in_child([&] {
    if (is_orderly) warm_up(client);
    mcl::Lock lock(client, "key", long_lease);
    lock.lock();
    if (!eventually([&] { return queued(server) == 1; })) return false;
    lock.unlock();
    GetParam()(0);
    return false;
  });
  ASSERT_TRUE(eventually([&] { return !server.get("memcachedlock:key").empty(); }));
  EXPECT_TRUE(ended_well(waits_unnoticed()));
  EXPECT_TRUE(ended_well(holder));
}

// Fault: a process exits right after it has unlocked many keys at a distant server, and the last
// removal is refused. Promise: that key is free.
TEST_F(Unlock, OfManyKeysIsCheckedAtExit) {
  proxy.arm({.fault = FaultProxy::Fault::delay_reply, .pause = 20ms});
  auto keys = many_keys(100);
  keys.emplace_back("key");
  EXPECT_TRUE(ended_well(in_child([&]() -> bool {
    warm_up(client);
    mcl::LockSet set(client, keys, long_lease);
    set.lock();
    server.ask("append memcachedlock:key 0 0 0\r\n");  // changes the CAS id
    set.unlock();
    std::exit(0);
  })));
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

// Fault: a lock is destroyed after the threads of the library have been stopped. Promise: the
// waiter gets the lock.
TEST_F(Unlock, InStaticStorageLeavesNothing) {
  const pid_t holder = in_child([&] {
    static mcl::Lock lock(client, "key", long_lease);
    warm_up(client);
    lock.lock();
    if (!eventually([&] { return queued(server) == 1; })) return false;
    std::exit(0);
  });
  ASSERT_TRUE(eventually([&] { return !server.get("memcachedlock:key").empty(); }));
  EXPECT_TRUE(ended_well(waits_unnoticed()));
  EXPECT_TRUE(ended_well(holder));
}

INSTANTIATE_TEST_SUITE_P(, UnlockLast, testing::Values(&std::exit, &std::_Exit),
                         [](const auto& way) { return way.index == 0 ? "ByExit" : "AtOnce"; });

}  // namespace
}  // namespace unlock_test
