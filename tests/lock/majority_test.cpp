// MajorityLock: three servers keep a key, and two suffice.
#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <functional>
#include <memory>
#include <regex>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace majority_test {
namespace {

/// Repeats a call until it returns true, also if too few servers are available.
bool is_true_at_last(const std::function<bool()>& call) {
  return eventually([&] {
    try {
      return call();
    } catch (const mcl::Unavailable&) {
      return false;
    }
  });
}

class Majority : public testing::Test {
 protected:
  /// Makes the servers' own items look old, so that no test waits for a restart guard.
  Majority() {
    warm_up(patient_client(list));
    const std::regex time_of_making(R"( \d+( \S+)$)");
    for (const LocalServer& one : servers) {
      const std::string item =
          std::regex_replace(one.get("memcachedlock:^server"), time_of_making, " 9$1");
      one.ask("set memcachedlock:^server 0 0 " + std::to_string(item.size()) + "\r\n" + item);
    }
  }
  /// A client that knows as little of the servers as that of a new process.
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return patient_client(list, {.observer = recorder});
  }
  /// Returns the server that has this item, as soon as there is one.
  [[nodiscard]] LocalServer& server_with(const std::string& item) {
    std::size_t at = 0;
    EXPECT_TRUE(eventually([&] { return !servers[++at % servers.size()].get(item).empty(); }));
    return servers[at % servers.size()];
  }
  /// Wraps `body` by with_rlock(), for the majority lock of "key".
  template <class Body>
  [[nodiscard]] auto reentrant(Body body, mcl::LockOptions options = {}) const {
    options.majority = true;
    return mcl::with_rlock(
        client, [] { return "key"; }, std::move(body), std::move(options));
  }

  std::array<LocalServer, 3> servers;
  const std::string list =
      servers[0].address() + "," + servers[1].address() + "," + servers[2].address();
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = new_client();
  const mcl::LockOptions renewed{.renew = true};
  const mcl::LockOptions reading{.renew = true, .mode = mcl::Mode::shared};
};

TEST_F(Majority, HasOneHolderAtATime) {
  mcl::MajorityLock lock(client, "key");
  std::vector<std::jthread> threads;
  std::atomic<int> inside{0};
  int done = 0;
  for (int thread = 0; thread < 4; ++thread) {
    threads.emplace_back([&, shared = thread % 2 == 0] {
      mcl::MajorityLock own(new_client(), "key", {.renew = false});
      mcl::MajorityLock& mine = shared ? lock : own;
      for (int round = 0; round < 25; ++round) {
        const std::lock_guard held(mine);
        EXPECT_EQ(++inside, 1);
        ++done;
        --inside;
      }
    });
  }
  threads.clear();
  EXPECT_EQ(done, 100);
}

// Fault: a server is lost for good. Promise: the holder keeps the lock by the other two.
TEST_F(Majority, IsKeptWithoutItsFirstServer) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  (void)server_with("memcachedlock:^2^key");
  server_with("memcachedlock:key").stop();
  EXPECT_TRUE(is_true_at_last([&] { return lock.extend(); }));
  mcl::MajorityLock next(new_client(), "key");
  EXPECT_FALSE(next.try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(next.try_lock_for(patience));
}

// Fault: an operator frees the lock, and the holder releases it before it has noticed. Promise: the
// release reports the loss.
TEST_F(Majority, IsFoundLostByItsRelease) {
  mcl::MajorityLock lock(client, "key", {.renew = false});
  lock.lock();
  ASSERT_EQ(mcl::break_lock(client, mcl::inspect(client, "key").value()), mcl::Broken::freed);
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::released), 0);
}

// Fault: a client of an earlier version holds the lock, by a record of that version. Promise:
// nobody else acquires it.
TEST_F(Majority, MeetsAHolderOfAnEarlierVersion) {
  const std::string record = "mcl1 0 +other.1:x:3600000:0:0:1:-:-@elsewhere:1:1";
  for (const LocalServer& one : servers) {
    one.ask("set memcachedlock:key 0 0 " + std::to_string(record.size()) + "\r\n" + record);
  }
  EXPECT_THROW((void)mcl::MajorityLock(client, "key").try_lock_for(patience), mcl::ServerError);
}

// Promise: the option `majority` makes decorators and workers use a MajorityLock.
TEST_F(Majority, IsAnOptionOfDecoratorsAndWorkers) {
  const auto write = mcl::with_lock(
      client, [](const std::string& id) { return id; },
      [&](const std::string&) {
        mcl::MajorityLock other(client, "key");
        return !other.try_lock();
      },
      mcl::LockOptions{.majority = true});
  EXPECT_TRUE(write("key"));

  std::atomic<bool> is_alone{false};
  const mcl::LockedWorker worker(client, "key",
                                 [&](const std::stop_token& stop) {
                                   mcl::MajorityLock other(client, "key");
                                   is_alone = !other.try_lock();
                                   while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);
                                 },
                                 {.majority = true});
  EXPECT_TRUE(eventually([&] { return is_alone.load(); }));
  EXPECT_TRUE(worker.is_leader());
}

TEST_F(Majority, IsEnteredAgainByItsThreadAlone) {
  mcl::MajorityLock other(new_client(), "key");
  const auto tokens = reentrant([](const mcl::Lease& held) { return held.fencing_tokens(); });
  const auto impatient = reentrant([] {}, {.max_wait = 1ms});
  const auto outer = [&](const mcl::Lease& held) {
    EXPECT_EQ(tokens(), held.fencing_tokens());
    std::jthread([&] { EXPECT_THROW(impatient(), mcl::TimedOut); }).join();
    EXPECT_TRUE(ended_well(in_child([&] {
      EXPECT_THROW(impatient(), mcl::TimedOut);
      return !HasFailure();
    })));
    EXPECT_FALSE(other.try_lock()) << "the inner level has released it";
    return held;
  };
  const mcl::Lease earlier = reentrant(outer, renewed)();
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::released), 1);
  EXPECT_NE(tokens(), earlier.fencing_tokens()) << "a released lock was entered again";
  EXPECT_TRUE(other.try_lock_for(patience));
}

TEST_F(Majority, IsEnteredAgainToReadButNotToWrite) {
  const auto read = reentrant([] { return 1; }, reading);
  const auto write = reentrant([] { return 2; }, renewed);
  EXPECT_EQ(reentrant(read, renewed)(), 1);
  EXPECT_THROW(reentrant(write, reading)(), mcl::WouldDeadlock);
  EXPECT_EQ(recorder->count(mcl::GiveUp::refused), 1);
}

TEST_F(Majority, TakesOnlyOptionsThatFit) {
  const std::string key = "key";
  EXPECT_THROW((void)mcl::MajorityLock(client, key, {.slots = 2}), mcl::InvalidOption);
  EXPECT_THROW(
      (void)mcl::MajorityLock(client, key, {.on_unavailable = mcl::OnUnavailable::proceed}),
      mcl::InvalidOption);
  EXPECT_THROW((void)mcl::MajorityLock(client, key, {.timeout = 99ms}), mcl::InvalidOption);
  EXPECT_THROW((void)mcl::MajorityLock(client, key, {.restart_guard = mcl::RestartGuard::off}),
               mcl::InvalidOption);
  EXPECT_THROW(reentrant([] {}, {.owner = mcl::OwnerId::named("job")})(), mcl::InvalidOption);
}

// Fault: a server hangs, and the process forks. Promise: the child uses that server again when it
// answers.
TEST_F(Majority, IsAcquiredByAChildAtAServerThatWasSilent) {
  mcl::MajorityLock first(client, "key");
  first.lock();
  LocalServer& silent = server_with("memcachedlock:key");
  EXPECT_EQ(first.release(), mcl::Release::released);
  mcl::MajorityLock lock(
      mcl::MemcachedClient(list, {.operation_timeout = 200ms, .restart_window = test_window}),
      "key");
  const auto acquires = [&] { return is_true_at_last([&] { return lock.try_lock(); }); };
  ASSERT_TRUE(acquires());
  (void)lock.release();
  silent.pause();
  ASSERT_TRUE(acquires());
  (void)lock.release();
  EXPECT_TRUE(ended_well(in_child([&] {
    silent.resume();
    (&silent == &servers[0] ? servers[1] : servers[0]).pause();
    return acquires();
  })));
  for (LocalServer& one : servers) one.resume();
}

TEST_F(Majority, IsNotHeldInAForkedChild) {
  mcl::MajorityLock lock(client, "key", renewed);
  lock.lock();
  EXPECT_TRUE(ended_well(in_child([&] { return !lock.owns_lock() && !lock.try_lock(); })));
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

}  // namespace
}  // namespace majority_test
