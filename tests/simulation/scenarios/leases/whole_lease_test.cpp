// Fault: a holder stands still as soon as it has its lock. Promise: if the lock is strict, no
// second holder begins within its `timeout`, however it came to hold the key.
#include "event_loop.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "three_servers.hpp"

namespace whole_lease_test {
namespace {

using Work = std::function<void()>;
using Way = std::function<void(const mcl::MemcachedClient&, const Work&)>;

class WholeLease : public ThreeServers {
 protected:
  /// Lets another process lock "key" by `way`, and suspends it there. Returns for how long a waiter
  /// is then kept out.
  [[nodiscard]] sim::Time time_alone(const Way& way) const {
    sim::Time began = sim::never;
    const sim::Process holder([&] {
      way(new_client(), [&] {
        began = sim::now();
        sim::this_process::pause(1h);
      });
    });
    sim::await([&] { return began != sim::never; });
    lock_once(mcl::Lock(client, "key"));
    holder.kill();
    return sim::now() - began;
  }

  [[nodiscard]] sim::Time time_alone_after_a_wait(const Way& way) const {
    const sim::Process first = hold_elsewhere("key", 300ms);
    return time_alone(way);
  }

  /// Returns the way of a `with_rlock` inside a `with_zlock` of the same key.
  [[nodiscard]] static Way inside(const mcl::ZLockOptions& outer) {
    return [outer](const auto& own, const Work& work) {
      mcl::with_zlock<Conflict>(own, "key", mcl::with_rlock(own, "key", work, {.renew = false}),
                                outer)();
    };
  }

  static constexpr sim::Time whole = 29'990ms;  // a lease counts from before its request
};

TEST_F(WholeLease, FollowsAWaitInEachMode) {
  for (const mcl::LockOptions& options :
       std::vector<mcl::LockOptions>{{},
                                     {.renew = false},
                                     {.on_unavailable = mcl::OnUnavailable::proceed},
                                     {.mode = mcl::Mode::shared},
                                     {.slots = 2}}) {
    const Way way = [&](const auto& own, const Work& work) {
      mcl::with_lock(own, "key", work, options)();
    };
    EXPECT_GT(time_alone_after_a_wait(way), whole);
  }
}

TEST_F(WholeLease, FollowsTheWaitOfAStrictZLock) {
  const Way way = [](const auto& own, const Work& work) {
    mcl::with_zlock<Conflict>(own, "key", work, {.on_unavailable = mcl::OnUnavailable::fail})();
  };
  EXPECT_GT(time_alone_after_a_wait(way), whole);
}

TEST_F(WholeLease, FollowsAWaitOnAnEventLoop) {
  const Way way = [](const auto& own, const Work& work) {
    mcl::Lock lock(own, "key");
    ASSERT_TRUE(event_loop::acquire(lock).get());
    work();
  };
  EXPECT_GT(time_alone_after_a_wait(way), whole);
}

TEST_F(WholeLease, FollowsTheWaitOfAWorker) {
  const Way way = [](const auto& own, const Work& work) {
    const auto lead = [&](const mcl::Lease&, const std::stop_token&) { work(); };
    const mcl::LockedWorker worker(own, "key", lead, {.timeout = 30s});
    sim::sleep(1h);
  };
  EXPECT_GT(time_alone_after_a_wait(way), whole);
}

TEST_F(WholeLease, FollowsAHandOverFromASoftLock) {
  const Way way = [](const auto& own, const Work& work) {
    const std::jthread soft(mcl::with_zlock<Conflict>(own, "key", [] { sim::sleep(10ms); }));
    sim::sleep(100ms);
    mcl::with_lock(own, "key", work)();
  };
  EXPECT_GT(time_alone_after_a_wait(way), whole);
}

TEST_F(WholeLease, IsMadeForALevelThatEntersASoftOrGrowingOne) {
  for (const mcl::ZLockOptions& outer : std::vector<mcl::ZLockOptions>{
           {},
           {.timeout = 500ms},
           {.first_lease = 30s},
           {.first_lease = 200ms},
           {.on_unavailable = mcl::OnUnavailable::fail, .first_lease = 200ms}}) {
    EXPECT_GT(time_alone_after_a_wait(inside(outer)), whole);
    EXPECT_GT(time_alone(inside(outer)), whole);
  }
}

TEST_F(WholeLease, IsMadeAgainForEachLevelThatEntersAnAgedSoftOne) {
  const auto remaining = [](const mcl::Lease& lease) { return lease.remaining(); };
  mcl::ZLock<Conflict> outer(client, "key");
  outer.lock();
  for (int level = 0; level < 3; ++level) {
    sim::sleep(20s);
    EXPECT_GT(mcl::with_rlock(client, "key", remaining, {.renew = false})(), whole);
  }
}

TEST_F(WholeLease, ThatCannotBeMadeLeavesTheOuterLevelItsLease) {
  const std::string key = key_at(servers[0]);
  mcl::ZLock<Conflict> outer(client, key, {.timeout = 10s});
  mcl::RLock inner(client, key);
  mcl::with_lock(client, key, [] {})();  // learns that the server cannot evict
  outer.lock();

  servers[0].pause(2s);
  EXPECT_THROW(inner.lock(), mcl::Unavailable);
  EXPECT_TRUE(outer.owns_lock());

  sim::sleep(2s);
  inner.lock();
  EXPECT_GT(inner.remaining(), whole);
  inner.unlock();
  EXPECT_EQ(outer.release(), mcl::Release::released);
  EXPECT_TRUE(mcl::Lock(client, key).try_lock());
}

TEST_F(WholeLease, OfAnUncontendedSetIsNotUsedUpByASlowServer) {
  mcl::LockSet set(client, {key_at(servers[0]), key_at(servers[1])}, {.timeout = 4s});
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);
  sim::Server& contacted_last = servers.at(key_at(servers[0]) < key_at(servers[1]) ? 1 : 0);
  contacted_last.pause(500ms);
  set.lock();
  EXPECT_GT(set.remaining(), 3960ms);
}

TEST_F(WholeLease, OfAMajorityIsNotUsedUpByAServerThatHangs) {
  mcl::MajorityLock lock(client, "key", {.renew = false});
  for (sim::Server& hanging : servers) {
    lock_once(mcl::MajorityLock(client, "key"));
    hanging.pause(5s);
    lock.lock();
    EXPECT_GT(lock.remaining(), whole);
    lock.unlock();
    sim::sleep(1min);
  }
}

}  // namespace
}  // namespace whole_lease_test
