// A connection breaks during an acquire, and the server executes that request's `add` much later.
#include <cstddef>
#include <mutex>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/hand_written.hpp"

namespace delayed_add_test {
namespace {

class DelayedAdd : public HandWritten<sim::Server> {
 protected:
  DelayedAdd() { connect(client); }

  /// Removes the `add` commands from `request`, and breaks its connection before the response.
  void withhold_adds(std::string& request) {
    const std::size_t begin = request.find("add ");
    withheld = request.substr(begin, request.find("gets ") - begin);
    request.erase(begin, withheld.size());
    proxy.arm({.fault = FaultProxy::Fault::cut_reply});
  }

  /// Does so with the next `count` requests that add a key whose name begins with "key".
  void withhold_next_adds(int count = 1) {
    remaining_faults_ = count;
    proxy.follow([this](std::string& request) {
      if (adds(request, "key") && remaining_faults_-- > 0) withhold_adds(request);
      return "";
    });
  }

  static bool adds(const std::string& request, const std::string& key) {
    return request.contains("add memcachedlock:" + key);
  }

  static std::vector<std::string> hundred_keys() {
    std::vector<std::string> keys{"key"};
    while (keys.size() < 100) keys.push_back("key/" + std::to_string(keys.size()));
    return keys;
  }

  static void connect(const mcl::MemcachedClient& by) {
    mcl::Lock lock(by, "warm");
    lock.lock();
    EXPECT_EQ(lock.release(), mcl::Release::released);
  }

  /// Deletes the record, as its last holder would, so that the withheld `add` can succeed.
  void delete_record_and_deliver() const {
    ASSERT_TRUE(proxy.struck());
    server.ask("delete memcachedlock:key\r\n");
    server.ask(withheld);
    ASSERT_NE(record(), "");
  }

  FaultProxy proxy{server.port()};
  const mcl::MemcachedClient client{proxy.address()};
  std::string withheld;

 private:
  int remaining_faults_ = 0;
};

TEST_F(DelayedAdd, DoesNotHideThatALockWasBroken) {
  mcl::Lock lock(client, "key", {.renew = false});
  withhold_next_adds();
  ASSERT_TRUE(lock.try_lock());

  delete_record_and_deliver();
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_F(DelayedAdd, IsNotAssumedIfOnlyTheResponseWasLost) {
  mcl::Lock lock(client, "key");
  const long writes_before = server.counted({"cmd_set"});
  proxy.arm({.fault = FaultProxy::Fault::cut_reply});
  EXPECT_TRUE(lock.try_lock());
  EXPECT_TRUE(proxy.struck());
  EXPECT_EQ(server.counted({"cmd_set"}), writes_before + 1);
}

TEST_F(DelayedAdd, DoesNotBlockItsOwnAcquireIfItOvertakesTheSecondAdd) {
  bool is_delivered = false;
  proxy.follow([&](std::string& request) {
    if (!adds(request, "key") || is_delivered) return "";
    if (withheld.empty()) {
      withhold_adds(request);
    } else {
      is_delivered = true;
      server.ask(withheld);
    }
    return "";
  });
  mcl::Lock lock(client, "key");
  EXPECT_TRUE(lock.try_lock());
  EXPECT_TRUE(is_delivered);
}

TEST_F(DelayedAdd, CausesNoBackgroundRequestsIfTheAcquireSucceeds) {
  mcl::ZLock<std::range_error> lock(client, "key");
  withhold_next_adds();
  lock.lock();
  ASSERT_EQ(lock.release(), mcl::Release::released);
  ASSERT_TRUE(proxy.struck());

  proxy.heal();
  sim::sleep(5s);
  EXPECT_FALSE(proxy.requests().contains("memcachedlock:key"));
}

// The first `add` arrives after the retry's read, and the second one times out.
TEST_F(DelayedAdd, IsRemovedIfTheAcquireFails) {
  for (const auto& keys : {std::vector<std::string>{"key"}, hundred_keys()}) {
    withheld.clear();
    bool is_delivered = false;
    proxy.follow([&](std::string& request) {
      if (!adds(request, keys.back() + " ") || is_delivered) return "";
      if (withheld.empty()) {
        withhold_adds(request);
      } else {
        is_delivered = true;
        server.ask(withheld);
        sim::sleep(2s);
      }
      return "";
    });
    mcl::LockSet set(client, keys);
    EXPECT_THROW(set.lock(), mcl::Unavailable);
    sim::sleep(3s);
    EXPECT_EQ(server.get("memcachedlock:" + keys.back()), "");
  }
}

TEST_F(DelayedAdd, ThatBreaksEveryConnectionMakesTheServerUnavailable) {
  mcl::Lock lock(client, "key");
  withhold_next_adds(10);
  EXPECT_THROW((void)lock.try_lock(), mcl::Unavailable);
}

TEST_F(DelayedAdd, IsNotMistakenForOneThatAFlushHasDropped) {
  mcl::Lock lock(client, "key", {.restart_guard = mcl::RestartGuard::off});
  server.ask("flush_all\r\n");
  withhold_next_adds();
  EXPECT_LT(sim::time_of([&] { lock.lock(); }), 100ms);
  EXPECT_TRUE(proxy.struck());
}

// Both connections are busy, so a ZLock sends its own request and ours in one batch. That
// connection breaks after a timeout has opened the circuit breaker, which stops only the ZLock from
// retrying.
TEST_F(DelayedAdd, IsRecognizedIfAnotherThreadHasSentIt) {
  const mcl::MemcachedClient narrow(proxy.address(), {.connections = 2});
  connect(narrow);
  proxy.follow([&](std::string& request) {
    if (adds(request, "hung")) sim::sleep(5s);
    if (adds(request, "slow")) sim::sleep(500ms);
    if (request.contains("^ping")) sim::sleep(500ms);  // The probe would close the breaker.
    if (adds(request, "key") && withheld.empty()) {
      sim::sleep(460ms);
      withhold_adds(request);
    }
    return "";
  });
  const auto lock_fail_open = [&](const std::string& key, sim::Time delay) {
    return std::jthread([&, key, delay] {
      sim::sleep(delay);
      mcl::ZLock<std::range_error> lock(narrow, key);
      const std::lock_guard held(lock);
      sim::sleep(3s);
    });
  };
  const std::jthread hung = lock_fail_open("hung", 0ms);
  const std::jthread slow = lock_fail_open("slow", 100ms);
  const std::jthread sender = lock_fail_open("sender", 400ms);

  sim::sleep(500ms);
  mcl::Lock lock(narrow, "key", {.renew = false});
  lock.lock();
  delete_record_and_deliver();
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

// The stalled waiter misses its grant, and two other waiters send its removal. The second removal
// arrives after the waiter has resumed.
TEST_F(DelayedAdd, DoesNotExposeAHolderToTheRemovalOfItsEarlierEntry) {
  put_holder();
  mcl::Release outcome = mcl::Release::unavailable;
  bool is_held = false;
  const sim::Process waiter([&] {
    mcl::Lock lock(mcl::MemcachedClient(proxy.address()), "key");
    EXPECT_FALSE(lock.try_lock_for(10ms));  // The next acquire expects contention.
    withhold_next_adds();
    lock.lock();
    is_held = true;
    sim::sleep(1s);
    outcome = lock.release();
  });
  sim::await([&] { return proxy.struck(); });
  sim::await([&] { return record().contains(" ="); });  // The waiter's refresh makes its COUNT 1.
  const std::string waiting_id = part(" =([^:]+):");
  sim::sleep(100ms);

  waiter.pause(3s);
  sim::sleep(2500ms);
  delete_record_and_deliver();
  EXPECT_LT(sim::time_of([&] { sim::await([&] { return is_held; }); }), 1s);
  append(" !" + waiting_id + ":1");
  waiter.join();
  EXPECT_EQ(outcome, mcl::Release::released);
}

TEST_F(DelayedAdd, DoesNotHideThatAKeyOfASetWasBroken) {
  mcl::LockSet set(client, {"key", "key/2", "key/3"}, {.renew = false});
  withhold_next_adds();
  set.lock();

  delete_record_and_deliver();
  EXPECT_EQ(set.release(), mcl::Release::lost);
}

TEST_F(DelayedAdd, LeavesNoEmptyRecordsIfASetBacksOff) {
  put_holder();
  mcl::LockSet set(client, hundred_keys());
  proxy.arm({.fault = FaultProxy::Fault::cut_reply});
  EXPECT_FALSE(set.try_lock_for(100ms));
  EXPECT_TRUE(proxy.struck());
  EXPECT_EQ(server.get("memcachedlock:key/1"), "");
}

TEST_F(DelayedAdd, CostsASetNoRoundTripPerKey) {
  sim::faults.latency = 5ms;
  mcl::LockSet set(client, hundred_keys());
  withhold_next_adds(2);
  EXPECT_LT(sim::time_of([&] { set.lock(); }), 500ms);
  EXPECT_TRUE(proxy.struck());
}

// The abandoned entry must not occupy the slot that its own acquire needs.
TEST_F(DelayedAdd, LeavesTheLastSlotOfASemaphoreAvailable) {
  mcl::Lock first(client, "key", {.slots = 2});
  mcl::Lock second(client, "key", {.slots = 2});
  first.lock();
  ASSERT_TRUE(second.try_lock());  // The next acquire expects to share the lock.
  ASSERT_EQ(second.release(), mcl::Release::released);

  withhold_next_adds();
  EXPECT_TRUE(second.try_lock());
  EXPECT_TRUE(proxy.struck());
}

}  // namespace
}  // namespace delayed_add_test
