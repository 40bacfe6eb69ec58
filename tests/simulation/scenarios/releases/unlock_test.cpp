// unlock() sends the removal of its entry, and does not wait for the answer.
#include <utility>
#include <vector>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"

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
  [[nodiscard]] sim::Process waits_unnoticed() const {
    sim::Process process([this] {
      mcl::Lock lock(mcl::MemcachedClient(server.address(), {.notify = false}), "key");
      lock.lock();
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    sim::await([&] { return sim::waiters(server) == 1; });
    return process;
  }
  /// Acquires the key behind another process, which ends then. Calls `end` to release the key.
  void take_a_turn(mcl::Lock& lock, const std::function<void()>& end) const {
    const sim::Process other([&] {
      mcl::Lock its(mcl::MemcachedClient(server.address()), "key");
      its.lock();
      sim::await([&] { return sim::waiters(server) == 1; });
      sim::sleep(long_hold);
      EXPECT_EQ(its.release(), mcl::Release::released);
    });
    sim::await([&] { return !server.get("memcachedlock:key").empty(); });
    lock.lock();
    end();
    other.join();
    EXPECT_TRUE(is_free());
  }
  /// Whether the item is gone when the check after an unlock() has had its time.
  [[nodiscard]] bool is_free(const std::string& key = "key") const {
    sim::sleep(10ms);
    return server.get("memcachedlock:" + key).empty();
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

  std::string removal;  // held back, to be sent late
  bool was_late = false;
  sim::Server server;
  FaultProxy proxy{server.port()};
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{proxy.address(), {.observer = recorder}};
  /// In this time waiters may have come, so unlock() must know whether they can notify the holder.
  static constexpr auto long_hold = 10ms;
};

// Fault: memcached hangs. Promise: unlock() returns at once, also after a long hold.
TEST_F(Unlock, DoesNotWaitForTheServer) {
  mcl::Lock lock(client, "key");
  mcl::LockSet set(client, {"a", "b", "c"});
  warm_up(client);
  const int before = recorder->count(mcl::EventKind::released);
  lock.lock();
  set.lock();
  sim::sleep(long_hold);
  server.pause();
  EXPECT_LE(sim::time_of([&] {
              lock.unlock();
              set.unlock();
            }),
            100us);
  EXPECT_EQ(recorder->count(mcl::EventKind::released) - before, 4);
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 0);
  server.resume();
  for (const char* const key : {"key", "a", "b", "c"}) EXPECT_TRUE(is_free(key)) << key;
}

// Promise: if unlock() must wait for many keys, they share their round trips.
TEST_F(Unlock, OfManyKeysSharesRoundTrips) {
  const auto keys = many_keys(30);
  mcl::LockSet set(client, keys);
  set.lock();
  sim::sleep(long_hold);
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
  lock_once(mcl::Lock(mcl::MemcachedClient(proxy.address()), "key"));
  EXPECT_TRUE(has_waited());
}

// Promise: a reader does not count on being alone, because other readers don't notify it.
TEST_F(Unlock, OfAReaderWaitsAfterALongHold) {
  warm_up(client);
  mcl::Lock lock(client, "key", {.mode = mcl::Mode::shared});
  lock.lock();
  sim::sleep(long_hold);
  proxy.heal();
  lock.unlock();
  EXPECT_TRUE(has_waited());
}

// Fault: the record is deleted, after clients have taken turns. Promise: release() reports the loss
// of a lock that was free, or was held for long.
TEST_F(Unlock, TurnsHideNoLaterLoss) {
  mcl::Lock lock(client, "key");
  const auto lose = [&] {
    EXPECT_EQ(server.ask("delete memcachedlock:key"), "DELETED\r\n");
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  };
  for (int turn = 0; turn < 2; ++turn) take_a_turn(lock, [&] { lock.unlock(); });
  lock.lock();
  lose();
  take_a_turn(lock, [&] {
    sim::sleep(long_hold);
    lose();
  });
}

// Promise: after a waiter that came unnoticed, only one unlock() of a set waits.
TEST_F(Unlock, OfASetForgetsAWaiter) {
  mcl::LockSet set(client, {"key", "a", "b"});
  set.lock();
  const sim::Process other = waits_unnoticed();
  EXPECT_EQ(set.release(), mcl::Release::released);
  other.join();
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
  const mcl::MemcachedClient direct(server.address(), {.observer = recorder});
  warm_up(direct);
  std::vector<mcl::Lock> locks;
  for (const auto& key : many_keys(300)) locks.emplace_back(direct, key).lock();
  server.pause();
  for (mcl::Lock& lock : locks) {
    if (recorder->count(mcl::EventKind::unavailable) == 0) lock.unlock();
  }
  server.resume();
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 1);
}

// Fault: memcached is gone when the removal is checked. Promise: the observer is notified.
TEST_F(Unlock, ThatCanNotBeCheckedIsReported) {
  mcl::Lock lock(client, "key");
  warm_up(client);
  lock.lock();
  server.stop();
  lock.unlock();
  sim::sleep(1s);
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 1);
}

// Fault: the server list changes while the lock is held. Promise: it is free at both servers.
TEST_F(Unlock, LeavesBothServersOfAMove) {
  const sim::Server next;
  warm_up(client);
  (void)mcl::move_servers(client, next.address(), {.part = mcl::MoveOptions::Part::begin});
  mcl::Lock lock(client, "key");
  lock.lock();
  EXPECT_FALSE(next.get("memcachedlock:key").empty());
  lock.unlock();
  EXPECT_TRUE(is_free());
  EXPECT_EQ(next.get("memcachedlock:key"), "");
}

// Promise: a waiter that the holder does not know of gets the lock soon, not when the lease ends.
TEST_F(Unlock, AnUnknownWaiterGetsTheLockSoon) {
  warm_up(client);
  mcl::Lock lock(client, "key");
  lock.lock();
  const sim::Process other = waits_unnoticed();
  lock.unlock();
  EXPECT_LE(sim::time_of([&] { other.join(); }), 60ms);  // it polls every 50 ms
}

// Fault: the process ends without its exit handlers, and knows of no waiter. Promise: what unlock()
// has sent frees the key.
TEST_F(Unlock, NeedsNoLaterStep) {
  const sim::Process holder([this] {
    const mcl::MemcachedClient its(server.address());
    warm_up(its);
    mcl::Lock lock(its, "key");
    lock.lock();
    sim::await([&] { return sim::waiters(server) == 1; });
    sim::sleep(long_hold);
    EXPECT_LE(sim::time_of([&] { lock.unlock(); }), 100us);
    sim::this_process::kill();
  });
  sim::await([&] { return !server.get("memcachedlock:key").empty(); });
  EXPECT_LE(sim::time_of([&] { waits_unnoticed().join(); }), 100ms);
}

// Fault: the removal is lost. Promise: this process can acquire the lock again at once. If it does
// not, the lock is free soon.
TEST_F(Unlock, ALostRemovalIsMadeUpFor) {
  proxy.follow([](std::string& request) {
    (void)take_removal(request);
    return std::string();
  });
  warm_up(client);
  mcl::Lock lock(client, "key");
  for (int i = 0; i < 30; ++i) {
    ASSERT_TRUE(lock.try_lock()) << i;
    lock.unlock();
  }
  EXPECT_TRUE(is_free());
}

// Fault: the removal arrives after the next acquire's request. Promise: that acquire keeps its
// lock.
TEST_F(Unlock, ALateRemovalTakesNothingAway) {
  proxy.follow([this](std::string& request) {
    request += std::exchange(removal, {});
    if (!was_late) removal = take_removal(request);
    was_late = was_late || !removal.empty();
    return std::string();
  });
  warm_up(client);
  mcl::Lock lock(client, "key");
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
  mcl::Lock lock(client, "key");
  lock.lock();
  const sim::Process other = waits_unnoticed();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  other.join();
  mcl::Lock next(mcl::MemcachedClient(proxy.address()), "key");
  next.lock();
  proxy.arm({.fault = FaultProxy::Fault::hold_reply});
  EXPECT_EQ(next.release(), mcl::Release::unavailable);
  proxy.heal();
  EXPECT_TRUE(is_free());
}

// Fault: the server restarts right after unlock(). Promise: the lock can be acquired again, and no
// loss is reported.
TEST_F(Unlock, ARestartInBetweenDoesNoHarm) {
  mcl::Lock lock(client, "key", {.restart_guard = mcl::RestartGuard::off});
  lock.lock();
  lock.unlock();
  server.restart();
  EXPECT_TRUE(lock.try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

// Fault: records are deleted by hand while other keys are contended. Promise: release() reports
// each loss, whatever this process remembers of the other keys.
TEST(ReleaseOfADeletedRecord, IsLostWhileOtherKeysAreContended) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address());
  mcl::Lock busy(client, "key");
  busy.lock();
  const sim::Process waiter([&] {
    mcl::Lock lock(mcl::MemcachedClient(server.address(), {.notify = false}), "key");
    const std::lock_guard held(lock);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  EXPECT_EQ(busy.release(), mcl::Release::released);
  for (int number = 0; number < 2'000; ++number) {  // more keys than KeyHistory has slots
    mcl::Lock lock(client, std::to_string(number));
    lock.lock();
    server.ask("delete memcachedlock:" + lock.key());
    ASSERT_EQ(lock.release(), mcl::Release::lost) << number;
  }
}

}  // namespace
}  // namespace unlock_test
