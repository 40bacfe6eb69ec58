// TimedOut and a worker's status name the restart guard and its time left.
#include <array>
#include <memcachedlock/deferred_waits.hpp>
#include <memcachedlock/with_lockable.hpp>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"

namespace visible_guard_test {
namespace {

void work(const std::stop_token& stop) {
  while (!stop.stop_requested()) sim::sleep(100ms);
}

/// Returns the guard's time that the TimedOut of lock() names; 0 if it names none.
template <class Lockable>
std::chrono::milliseconds time_named_by(Lockable lock) {
  try {
    lock.lock();
    ADD_FAILURE() << "the lock was granted";
  } catch (const mcl::TimedOut& error) {
    const std::string text = error.what();
    const std::string before = "the restart guard ends in ";
    if (const auto at = text.find(before); at != std::string::npos)
      return std::chrono::milliseconds(std::stol(text.substr(at + before.size())));
  }
  return 0ms;
}

/// Returns whether the call throws RestartGuardTimeout rather than another TimedOut.
bool blames_guard(const std::function<void()>& call) {
  try {
    call();
    ADD_FAILURE() << "the call did not time out";
  } catch (const mcl::TimedOut& error) {
    return dynamic_cast<const mcl::RestartGuardTimeout*>(&error) != nullptr;
  }
  return false;
}

/// A client that has used three servers for a while.
class VisibleGuard : public testing::Test {
 protected:
  VisibleGuard() {
    mcl::LockSet all(client, std::vector{first, key_at(servers[1]), key_at(servers[2])},
                     {.renew = true});
    const std::lock_guard held(all);
    sim::sleep(1min);
  }
  [[nodiscard]] std::string key_at(const sim::Server& server, std::string key = "key") const {
    while (client.server_of(key).to_string() != server.address()) key += 'y';
    return key;
  }

  /// Lets each kind of wait for `key` time out.
  void expect_all_waits(bool blame_guard, const std::string& key, bool majority = false) const {
    const auto expect = [&](const char* form, const std::function<void()>& call) {
      EXPECT_EQ(blames_guard(call), blame_guard) << form;
    };
    const auto nothing = [] {};
    const auto soon = [] { return std::chrono::steady_clock::now() + 100ms; };
    const mcl::LockOptions limited{.max_wait = 100ms, .majority = majority};
    const std::vector keys{key_at(servers[2], "a"), key};
    mcl::Lock lock(client, key, limited);
    mcl::LockSet set(client, keys, limited);
    const auto the_lock = [&](const std::string&) -> mcl::Lock& { return lock; };
    const auto the_set = [&](const std::string&) -> mcl::LockSet& { return set; };
    const auto unlimited = mcl::with_lock(client, key, nothing, {.majority = majority});

    expect("lock", [&] { lock.lock(); });
    expect("set", [&] { set.lock(); });
    expect("async lock", [&] { event_loop::acquire(lock).get(); });
    expect("async set", [&] { event_loop::acquire(set).get(); });
    expect("with_rlock", mcl::with_rlock(client, key, nothing, limited));
    expect("deadline", unlimited.with_deadline(soon()));
    expect("with_lockable", mcl::with_lockable(the_set, key, nothing, 100ms));
    expect("with_lockable, no wait", mcl::with_lockable(the_lock, key, nothing, 0ms));
    expect("with_lockable, deadline",
           mcl::with_lockable(the_lock, key, nothing, 1s).with_deadline(soon()));
    if (blame_guard)
      expect("try_call", [&] { (void)unlimited.try_call(); });
    else
      EXPECT_FALSE(unlimited.try_call());
  }

  std::array<sim::Server, 3> servers;
  const std::string list =
      servers[0].address() + ',' + servers[1].address() + ',' + servers[2].address();
  const mcl::MemcachedClient client{list};
  const std::string first = key_at(servers[0]);
};

TEST_F(VisibleGuard, InTheTimeoutOfALock) {
  servers[0].restart();
  EXPECT_TRUE(sim::is_within(time_named_by(mcl::Lock(client, first, {.max_wait = 10s})), 19s, 21s));
}

TEST_F(VisibleGuard, InTheTimeoutOfASet) {
  for (const std::size_t restarted : {0U, 1U}) {
    servers.at(restarted).restart();
    const std::vector keys{first, key_at(servers[1])};
    EXPECT_TRUE(
        sim::is_within(time_named_by(mcl::LockSet(client, keys, {.max_wait = 10s})), 19s, 21s));
    sim::sleep(1min);
  }
}

TEST_F(VisibleGuard, InTheTimeoutOfAMajority) {
  for (const sim::Server& spared : servers) {
    for (sim::Server& server : servers) {
      if (&server != &spared) server.restart();
    }
    const mcl::LockOptions options{.max_wait = 10s, .majority = true};
    EXPECT_TRUE(sim::is_within(time_named_by(mcl::Lock(client, first, options)), 19s, 21s));
    sim::sleep(1min);
  }
}

TEST_F(VisibleGuard, InTryCallIfItEndsWhileTheLastServerReportsAHolder) {
  const sim::Process holder([&] {
    mcl::Lock lock(mcl::MemcachedClient(list), first, {.renew = true, .majority = true});
    lock.lock();
    sim::sleep(2min);
    (void)lock.release();
  });
  sim::sleep(40s);
  servers[0].restart();
  servers[1].restart();
  const auto job = mcl::with_lock(client, first, [] {}, {.majority = true});
  const auto guard_left =
      time_named_by(mcl::Lock(client, "free", {.max_wait = 5s, .majority = true}));
  ASSERT_GT(guard_left, 20s);
  servers[2].host().lag = 150ms;
  sim::sleep(guard_left - 50ms);
  EXPECT_TRUE(blames_guard([&] { (void)job.try_call(); }));
}

TEST_F(VisibleGuard, NotInATimeoutBehindAHolder) {
  const mcl::LockedWorker holder(client, first, work);
  sim::sleep(1s);
  EXPECT_EQ(time_named_by(mcl::Lock(client, first, {.max_wait = 10s})), 0ms);
}

TEST_F(VisibleGuard, InTheExceptionTypeOfEveryWait) {
  servers[0].restart();
  expect_all_waits(true, first);
  servers[1].restart();
  expect_all_waits(true, first, /*majority=*/true);
}

TEST_F(VisibleGuard, NotInTheExceptionTypeBehindAHolder) {
  const std::string key = key_at(servers[1]);
  const mcl::LockedWorker holder(client, key, work);
  sim::sleep(1s);
  servers[0].restart();
  EXPECT_FALSE(mcl::Lock(client, first).try_lock());
  expect_all_waits(false, key);
}

TEST_F(VisibleGuard, NotInTheExceptionTypeOfAContendedMajorityWithAQuorum) {
  const mcl::LockedWorker holder(client, first, work, {.majority = true});
  sim::sleep(1s);
  servers[0].restart();
  EXPECT_FALSE(mcl::Lock(client, key_at(servers[0], "other")).try_lock());
  expect_all_waits(false, first, /*majority=*/true);
}

TEST_F(VisibleGuard, InTheExceptionTypeOfAMajorityWithAStoppedServer) {
  servers[0].restart();
  servers[1].stop();
  mcl::MajorityLock lock(client, first, {.max_wait = 2s});
  EXPECT_TRUE(blames_guard([&] { lock.lock(); }));
}

TEST_F(VisibleGuard, NamesTheRestartedServerIfAnotherRefusesConnections) {
  servers[1].restart();
  mcl::with_lock(client, first, [] {}, {.majority = true})();
  sim::sleep(3s);
  servers[0].stop();
  for (const sim::Server& home : servers) {
    const mcl::MemcachedClient job(servers[0].address() + "," + servers[1].address() + "," +
                                   servers[2].address());
    mcl::MajorityLock lock(job, key_at(home), {.max_wait = 1s});
    const std::string error = message_of<mcl::RestartGuardTimeout>([&] { lock.lock(); });
    EXPECT_TRUE(contains(error, servers[1].address()));
  }
}

TEST_F(VisibleGuard, InTheExceptionTypeOfAnInnerLock) {
  servers[0].restart();
  const auto inner = mcl::with_rlock(client, first, [] {}, {.max_wait = 100ms});
  EXPECT_TRUE(blames_guard(mcl::with_zlock<Conflict>(client, first, inner)));
}

TEST_F(VisibleGuard, InTheExceptionTypeAfterADeferredWait) {
  servers[0].restart();
  for (const bool has_deadline : {false, true}) {
    const mcl::ZLockOptions options{.restart_guard = mcl::RestartGuard::known,
                                    .max_wait = has_deadline ? 0s : 1s,
                                    .transaction = mcl::Transaction::outside};
    const auto deadline = std::chrono::steady_clock::now() + (has_deadline ? 1s : 1min);
    const auto keys = [&] { return std::vector{key_at(servers[2], "a"), first}; };
    mcl::DeferredWaits waits;
    const auto attempt = [&] {
      waits.wait();
      mcl::with_zlock<Conflict>(
          client, key_at(servers[1]), [] {}, options)();
      mcl::with_zlock<Conflict>(
          client, keys, [] {}, options)
          .with_deadline(deadline)();
    };
    EXPECT_THROW(attempt(), Conflict);
    EXPECT_TRUE(blames_guard(attempt));
  }
}

TEST_F(VisibleGuard, InTheStatusOfAWorker) {
  for (const bool majority : {false, true}) {
    servers[majority ? 2 : 0].restart();
    servers[1].restart();
    const mcl::LockedWorker worker(client, first, work, {.majority = majority});
    sim::sleep(10s);
    EXPECT_EQ(worker.status().state, mcl::WorkerState::waiting);
    EXPECT_TRUE(sim::is_within(worker.status().restart_guard_left, 19s, 21s));
    sim::sleep(22s);
    EXPECT_EQ(worker.status().state, mcl::WorkerState::leading);
    EXPECT_EQ(worker.status().restart_guard_left, 0ms);
  }
}

TEST_F(VisibleGuard, WorkersThatOnlyPauseKeepTheirLeaderAndFollowItAtOnce) {
  const mcl::WorkerOptions options{.restart_guard = mcl::RestartGuard::pause};
  mcl::LockedWorker leader(client, first, work, options);
  sim::sleep(1s);
  const sim::Process other([&] {
    const mcl::LockedWorker follower(mcl::MemcachedClient(list), first, work, options);
    sim::sleep(9s);
    EXPECT_EQ(follower.status().state, mcl::WorkerState::waiting);
    EXPECT_EQ(follower.status().restart_guard_left, 0ms);
    sim::sleep(2s);
    EXPECT_TRUE(follower.is_leader());
  });
  sim::sleep(5s);
  servers[0].restart();
  sim::sleep(5s);
  EXPECT_TRUE(leader.is_leader());
  EXPECT_EQ(leader.status().failures, 0U);
  leader.step_down();
  sim::sleep(2s);
}

}  // namespace
}  // namespace visible_guard_test
