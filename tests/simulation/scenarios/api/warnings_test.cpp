// What a client without an observer writes to standard error, and when it stays silent.
#include <algorithm>
#include <mutex>
#include <stdexcept>
#include <utility>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "three_servers.hpp"

namespace warnings_test {
namespace {

/// Returns what was written since the last call.
std::string said() { return std::exchange(sim::standard_error(), {}); }
auto lines_said() { return std::ranges::count(said(), '\n'); }

std::string key() { return "key"; }
void outlast_the_lease() { sim::sleep(31s); }

class Warnings : public ThreeServers {
 protected:
  void break_key() const {
    if (const auto found = mcl::inspect(client, "key")) (void)mcl::break_lock(client, *found);
  }

  const std::string at_first_use = said();
  const mcl::MemcachedClient plain = new_client();
};

TEST_F(Warnings, NameALossUnderAGuardOrAtTheDestructor) {
  for (const bool majority : {false, true}) {
    {
      mcl::LockSet set(plain, {"a", "b"}, {.renew = false, .majority = majority});
      const std::lock_guard held(set);
      outlast_the_lease();
    }
    EXPECT_EQ(lines_said(), 2);
    {
      mcl::RLock lock(plain, "key", {.renew = false, .majority = majority});
      lock.lock();
      outlast_the_lease();
    }
    const std::string line = said();
    EXPECT_TRUE(contains(line, "memcachedlock: the lease on \"key\" was lost"));
    EXPECT_TRUE(contains(line, "or set renew"));
  }
}

TEST_F(Warnings, NameBothKeysAndTheHolderOfANestedWait) {
  for (const bool majority : {false, true}) {
    const std::string inner = majority ? "replicated" : "plain";
    const auto holder = hold_elsewhere(inner, 10s, majority);
    const auto write = mcl::with_lock(plain, inner, [] {}, {.majority = majority});
    const std::jthread ahead(write);
    sim::sleep(10ms);
    const std::jthread nested(mcl::with_lock(plain, "outer", write, {.renew = true}));
    sim::sleep(2'900ms);
    EXPECT_EQ(said(), "");
    sim::sleep(200ms);
    EXPECT_TRUE(contains(said(), "holds \"outer\" and has waited 3 s for \"" + inner +
                                     "\", which is held by " + holder.host().name));
    holder.join();
    EXPECT_EQ(said(), "");
  }
}

TEST_F(Warnings, DoNotAdviseRenewalAfterANestedWait) {
  const auto holder = hold_elsewhere("inner", 1s);
  mcl::with_zlock<Conflict>(plain, "outer", mcl::with_zlock<Conflict>(plain, "inner", [] {}),
                            200ms)();
  const std::string line = said();
  EXPECT_TRUE(contains(line, "in the same order"));
  EXPECT_FALSE(contains(line, "renew"));
}

TEST_F(Warnings, NameASlowHolderOnceWhileAZLockWaits) {
  const auto slow = hold_elsewhere("key", 50s);
  const auto write = mcl::with_zlock<Conflict>(plain, key, [] {});
  const std::jthread one(write);
  const std::jthread other(write);
  sim::sleep(2'900ms);
  EXPECT_EQ(said(), "");
  sim::sleep(1s);
  EXPECT_TRUE(contains(said(), "writers of \"key\" are waiting for " + slow.host().name));
  write();
  EXPECT_EQ(said(), "");
}

TEST_F(Warnings, NameASlowThreadOfTheSameProcessThoughEachWaitIsShort) {
  const std::jthread slow(mcl::with_zlock<Conflict>(client, key, [] { sim::sleep(8s); }));
  sim::sleep(100ms);
  const auto write = mcl::with_zlock<Conflict>(client, key, [] {}, {.max_wait = 500ms});
  for (int call = 0; call < 15; ++call) EXPECT_THROW(write(), mcl::TimedOut);
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 1);
}

TEST_F(Warnings, NameADeadHolderThatAnyLockHasWaitedOut) {
  hold_elsewhere("key", 1h).kill();
  mcl::with_zlock<Conflict>(plain, key, [] {})();
  EXPECT_TRUE(contains(said(), "crashed or is hung, give its ZLock a shorter timeout"));
  for (const bool majority : {false, true}) {
    const auto dead = hold_elsewhere("key", 1h, majority);
    dead.kill();
    mcl::with_lock(plain, key, [] {}, {.majority = majority})();
    const std::string line = said();
    EXPECT_TRUE(contains(line, "writers of \"key\" have waited"));
    EXPECT_TRUE(contains(line, "ms for " + dead.host().name));
  }
}

TEST_F(Warnings, AdviseRenewAfterADeadHolderOnlyIfItIsNotSet) {
  for (const bool renew : {false, true}) {
    const mcl::LockOptions options{.timeout = 5s, .renew = renew};
    const sim::Process dead(
        [&] { mcl::with_lock(new_client(), key, sim::this_process::kill, options)(); });
    dead.join();
    mcl::with_lock(
        plain, key, [] {}, options)();
    const std::string line = said();
    EXPECT_TRUE(contains(line, "give its lock a shorter timeout"));
    EXPECT_EQ(line.find("with renew") == std::string::npos, renew) << line;
  }
}

TEST_F(Warnings, NameADeadHolderOfALaterSlotThatTriesHaveWaitedOut) {
  mcl::Lock first(plain, "key", {.renew = true, .slots = 2});
  first.lock();
  const sim::Process dead(
      [&] { mcl::with_lock(new_client(), key, sim::this_process::kill, {.slots = 2})(); });
  dead.join();
  while (!mcl::Lock(plain, "key", {.slots = 2}).try_lock()) sim::sleep(1s);
  EXPECT_TRUE(contains(said(), "ms for " + dead.host().name));
}

TEST_F(Warnings, DoNotBlameAShortTimeoutForAnInnerRLock) {
  sim::Process([&] {
    const auto inner = mcl::with_rlock(new_client(), key, sim::this_process::kill);
    mcl::with_zlock<Conflict>(
        new_client(), key, [&] { inner(); }, 1s)();
  }).join();
  mcl::with_zlock<Conflict>(
      plain, key, [] {}, 1s)();
  const std::string lines = said();
  EXPECT_TRUE(contains(lines, "a waiting multi-key lock"));
  EXPECT_TRUE(contains(lines, "may be an RLock inside"));
  EXPECT_FALSE(contains(lines, "give its ZLock"));
}

TEST_F(Warnings, SpareWaitsThatAreMeantToBeLong) {
  const auto job = hold_elsewhere("key", 50s);
  mcl::with_lock(plain, key, [] {}, {.max_wait = 1min})();

  const auto write = mcl::with_zlock<Conflict>(plain, key, [] { sim::sleep(2s); });
  std::vector<std::jthread> queue(10);
  for (std::jthread& writer : queue) writer = std::jthread(write);
  queue.clear();

  hold_elsewhere("key", 1h).kill();
  bool has_led = false;
  const mcl::LockedWorker standby(plain, "key", [&](const std::stop_token&) { has_led = true; });
  sim::await([&] { return has_led; });
  EXPECT_EQ(said(), "");
}

TEST_F(Warnings, NameEachOutageInWhichWritersRunUnlocked) {
  const auto write = mcl::with_zlock<Conflict>(plain, key_at(servers[0]), [] {});
  for (int outage = 0; outage < 3; ++outage) {
    servers[0].stop();
    for (int call = 0; call < 20; ++call) write();
    EXPECT_EQ(lines_said(), 1);
    servers[0].start();
    sim::sleep(61s);
  }
}

TEST_F(Warnings, AdviseALongerTimeoutOnlyToAStrictLock) {
  const auto overrun = [] { sim::sleep(1s); };
  mcl::with_zlock<Conflict>(plain, key, overrun, 500ms)();
  const std::string line = said();
  EXPECT_TRUE(contains(line, "why this call was slow"));
  EXPECT_FALSE(contains(line, "renew"));
  mcl::with_zlock<Conflict>(plain, key, overrun,
                            {.timeout = 500ms, .on_unavailable = mcl::OnUnavailable::fail})();
  EXPECT_TRUE(contains(said(), "increase the lease duration (timeout), or set renew"));
}

TEST_F(Warnings, NameConflictsOnlyIfTheLockWasHeldThroughout) {
  const auto said_after = [&](const auto& keys, sim::Time first_work, int attempts = 3) {
    const auto conflict = [&] {
      sim::sleep(std::exchange(first_work, 1ms));
      throw Conflict();
    };
    EXPECT_THROW(mcl::with_zlock<Conflict>(plain, keys, conflict, {.max_attempts = attempts})(),
                 Conflict);
    return said();
  };
  EXPECT_TRUE(contains(said_after("a", 1ms), "3 of its attempts, although it held \"a\""));
  EXPECT_TRUE(contains(said_after(std::vector<std::string>{"b", "c"}, 1ms), "sequential scan"));
  EXPECT_EQ(said_after("inner", 1ms, 1), "");
  EXPECT_FALSE(contains(said_after("overrun", 31s), "attempts"));
  for (sim::Server& server : servers) server.stop();
  EXPECT_FALSE(contains(said_after("unlocked", 1ms), "attempts"));
}

TEST_F(Warnings, NameALossThatAWrapperDoesNotThrow) {
  mcl::with_zlock<Conflict>(plain, key, outlast_the_lease)();
  EXPECT_TRUE(contains(said(), "was lost"));
  const auto fail_late = [] {
    outlast_the_lease();
    throw std::range_error("another error");
  };
  EXPECT_THROW(mcl::with_lock(plain, "other", fail_late, {.renew = false})(), std::range_error);
  EXPECT_TRUE(contains(said(), "was lost"));
}

TEST_F(Warnings, NameTheLossOfAHolderThatNeverReleases) {
  for (const bool renew : {false, true}) {
    mcl::Lock lock(plain, "key", {.renew = renew});
    lock.lock();
    if (renew) break_key();
    sim::sleep(41s);
    EXPECT_TRUE(contains(said(), renew ? "broke the lock" : "or set renew"));
    lock.unlock();
    EXPECT_EQ(said(), "");
  }
}

TEST_F(Warnings, LeaveALossToWhatReportsIt) {
  EXPECT_THROW(mcl::with_lock(plain, key, outlast_the_lease, {.renew = false})(), mcl::LeaseLost);
  mcl::RLock lock(plain, "key", {.renew = false});
  {
    const std::lock_guard held(lock);
    outlast_the_lease();
    EXPECT_FALSE(lock.extend());
  }
  {
    const std::lock_guard held(lock);
    outlast_the_lease();
    EXPECT_THROW(lock.lock(), mcl::LeaseLost);
  }
  {
    lock.lock();
    const std::stop_token lost = lock.lost();
    outlast_the_lease();
    EXPECT_TRUE(lost.stop_requested());
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  }
  EXPECT_EQ(said(), "");
}

TEST_F(Warnings, NameALeadersErrorOnceAMinute) {
  const mcl::LockedWorker worker(
      plain, "audit", [](const std::stop_token&) { throw std::runtime_error("no\ntable"); });
  sim::sleep(59s);
  EXPECT_EQ(
      said(),
      "memcachedlock: the worker for \"audit\" failed: the worker function threw: no\\x0atable\n");
  sim::sleep(10s);
  EXPECT_TRUE(contains(said(), "(59 similar warnings suppressed)"));
}

TEST_F(Warnings, NameAnOutageThatIsWaitedOut) {
  for (sim::Server& server : servers) server.stop();
  const mcl::LockedWorker worker(plain, "audit", [](const std::stop_token&) {});
  sim::sleep(1s);
  EXPECT_TRUE(contains(said(), "nothing is listening"));
  for (const bool majority : {false, true}) {
    mcl::Lock lock(plain, majority ? "a" : "b",
                   {.on_unavailable = mcl::OnUnavailable::retry, .majority = majority});
    EXPECT_THROW((void)lock.try_lock_for(5s), mcl::Unavailable);
    EXPECT_TRUE(contains(said(), "waiting for memcached"));
  }
}

TEST_F(Warnings, NameASelfWaitAtOnceAndInItsError) {
  const auto inner = mcl::with_lock(plain, key, [] {}, {.renew = false});
  const auto outer = mcl::with_lock(plain,
                                    [] {
                                      return std::array{"a", "key"};
                                    },
                                    inner, {.renew = false});
  std::string error;
  std::jthread caller([&] { error = message_of<mcl::LeaseLost>(outer); });
  sim::sleep(1s);
  EXPECT_TRUE(contains(said(), "wait for itself; use with_rlock"));
  caller.join();
  EXPECT_TRUE(contains(error, "with_rlock"));
  EXPECT_FALSE(contains(error, "renew"));
}

TEST_F(Warnings, NameASelfWaitThatTimesOut) {
  for (const bool majority : {false, true}) {
    const auto inner = mcl::with_rlock(plain, key, [] {}, {.max_wait = 61s, .majority = majority});
    const auto outer = mcl::with_lock(plain, key, inner, {.renew = true, .majority = majority});
    EXPECT_TRUE(contains(message_of<mcl::TimedOut>(outer), "wait for itself"));
    EXPECT_EQ(lines_said(), 1);
  }
}

TEST_F(Warnings, NameTheSelfWaitOfAReader) {
  mcl::Lock outer(plain, "key", {.renew = false});
  outer.lock_shared();
  EXPECT_FALSE(mcl::Lock(plain, "key").try_lock_for(10ms));
  EXPECT_TRUE(contains(said(), "exclusively from the start"));
  EXPECT_TRUE(mcl::Lock(plain, "key").try_lock_shared_for(5s));
  const std::jthread writer(mcl::with_lock(plain, key, [] {}));
  sim::sleep(1s);
  EXPECT_EQ(said(), "");
  EXPECT_FALSE(mcl::Lock(plain, "key").try_lock_shared_for(5s));
  EXPECT_TRUE(contains(said(), "use with_rlock"));
  outlast_the_lease();
  outer.unlock_shared();
  EXPECT_TRUE(contains(said(), "or set renew")) << "the waits ended within the lease";
}

TEST_F(Warnings, SpareALeaderWhoseWaitIsStopped) {
  const sim::Process holder = hold_elsewhere("key", 5s);
  {
    mcl::Lock lock(plain, "key");
    const mcl::LockedWorker worker(plain, "audit",
                                   [&](const std::stop_token& stop) { lock.lock(stop); });
    sim::sleep(1s);
  }
  EXPECT_EQ(said(), "");
}

TEST_F(Warnings, TakeNoOtherWaitForASelfWait) {
  mcl::Lock lock(plain, "key");
  lock.lock();
  EXPECT_FALSE(mcl::Lock(plain, "key").try_lock());
  const std::jthread helper([held = std::move(lock)] { sim::sleep(1s); });
  const auto inner = mcl::with_rlock(plain, key, [] {});
  mcl::with_rlock(plain, key, inner)();
  const sim::Process holder = hold_elsewhere("key", 1s);
  inner();
  EXPECT_EQ(said(), "");
}

TEST_F(Warnings, NameARestartGuard) {
  EXPECT_TRUE(contains(at_first_use, "the restart guard delays \"first\" for up to "));
  EXPECT_EQ(std::ranges::count(at_first_use, '\n'), 1);
  const auto write = mcl::with_lock(
      plain, [&] { return key_at(servers[0]); }, [] {});
  write();
  servers[0].restart();
  EXPECT_TRUE(mcl::MajorityLock(plain, key_at(servers[0], "m")).try_lock());
  EXPECT_EQ(said(), "");
  write();
  EXPECT_TRUE(contains(said(), "restart guard"));
}

TEST_F(Warnings, OfOneKindAreLimitedAndHideNoOther) {
  for (int number = 0; number < 100; ++number) mcl::Lock(plain, std::to_string(number)).unlock();
  EXPECT_EQ(lines_said(), 5);
  [[maybe_unused]] const mcl::Lock renewed(plain, "a", {.renew = true, .max_hold = 1h});
  [[maybe_unused]] const mcl::Lock first(plain, "b", {.renew = false, .max_hold = 1h});
  EXPECT_TRUE(contains(said(), "max_hold has no effect on \"b\""));
  sim::sleep(2min);
  [[maybe_unused]] const mcl::Lock second(plain, "c", {.renew = false, .max_hold = 1h});
  EXPECT_EQ(said(), "");
}

TEST_F(Warnings, GoToAnObserverInstead) {
  {
    mcl::Lock lock(client, "key", {.renew = false, .max_hold = 1h});
    const std::lock_guard held(lock);
    mcl::with_lock(client, key, [] {})();
  }
  EXPECT_EQ(recorder->count(mcl::EventKind::warning), 3);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 1);
  EXPECT_EQ(said(), "");
}

}  // namespace
}  // namespace warnings_test
