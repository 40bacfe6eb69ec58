// extend() of a majority set that is held on two servers, while servers fail.
#include <deque>

#include "event_loop.hpp"
#include "set_fixture.hpp"

namespace majority_extend_test {
namespace {

/// The parameter says whether an event loop extends the set.
class MajorityExtend : public SetFixture, public testing::WithParamInterface<bool> {
 protected:
  MajorityExtend() { connect(client, {.renew = false, .majority = true}); }

  /// Locks keys whose replicas are on the servers 0 and 1, with the third one missing on server 2.
  /// Renewal would add that replica.
  mcl::LockSet lock_set() {
    std::vector<std::string> keys;
    for (const std::string& row : rows(20)) keys.push_back(key_at(servers[0], row));
    mcl::LockSet set(client, keys, {.renew = false, .majority = true});
    set.lock();
    sim::sleep(10s);
    return set;
  }
  static bool extend(mcl::LockSet& set) {
    return GetParam() ? event_loop::extend(set).get() : set.extend();
  }
  static sim::Time time_to_fail(mcl::LockSet& set) {
    return sim::time_of([&] { EXPECT_THROW((void)extend(set), mcl::Unavailable); });
  }
};

TEST_P(MajorityExtend, WaitsForTheThirdReplicaIfOneServerIsDown) {
  mcl::LockSet set = lock_set();
  servers[1].stop();
  servers[2].host().lag = 20ms;
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(extend(set)); }), 1s);
  EXPECT_GT(set.remaining(), 29s);
  EXPECT_EQ(recorder->count(mcl::EventKind::extended), 20);
}

TEST_P(MajorityExtend, TakesOneNetworkTimeoutIfOneServerHangs) {
  mcl::LockSet set = lock_set();
  servers[0].pause();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(extend(set)); }), 1s, 1'100ms));
  EXPECT_GT(set.remaining(), 29s);
}

TEST_P(MajorityExtend, FailsAtOnceIfBothOfItsServersAreDown) {
  mcl::LockSet set = lock_set();
  servers[0].stop();
  servers[1].stop();
  servers[2].pause(500ms);
  EXPECT_LT(time_to_fail(set), 20ms);
}

TEST_P(MajorityExtend, FailsAtOnceIfTheThirdServerIsDownToo) {
  mcl::LockSet set = lock_set();
  servers[1].stop();
  servers[2].stop();
  EXPECT_LT(time_to_fail(set), 20ms);
}

TEST_P(MajorityExtend, TakesOneNetworkTimeoutIfTheThirdServerHangsToo) {
  mcl::LockSet set = lock_set();
  servers[1].pause();
  servers[2].pause();
  EXPECT_LT(time_to_fail(set), 1'100ms);
  sim::sleep(50ms);
  EXPECT_LT(time_to_fail(set), 20ms);
}

TEST_P(MajorityExtend, LeavesHalfOfAShortLeaseIfTheThirdServerHangs) {
  mcl::LockSet set = lock_set();
  sim::sleep(set.remaining() - 900ms);
  servers[1].stop();
  servers[2].pause();
  EXPECT_LT(time_to_fail(set), 500ms);
  EXPECT_TRUE(set.owns_lock());
}

TEST_P(MajorityExtend, DoesNotCountAThirdServerThatHasJustRestarted) {
  mcl::LockSet set = lock_set();
  servers[2].restart();
  for (int round = 0; round < 3; ++round, sim::sleep(2s))
    connect(client, {.renew = false, .majority = true});
  servers[1].stop();
  EXPECT_LT(time_to_fail(set), 20ms);
}

TEST_P(MajorityExtend, GivesUpOnAThirdReplicaThatIsHeldByAnother) {
  mcl::LockSet set = lock_set();
  store(servers[2], "^2^" + key_at(servers[0], "row/1005"), foreign_holder);
  servers[1].stop();
  EXPECT_TRUE(sim::is_within(time_to_fail(set), 990ms, 1'100ms));
}

TEST_P(MajorityExtend, WaitsOnlyOnceForARepair) {
  mcl::LockSet set = lock_set();
  store(servers[2], "^2^" + key_at(servers[0], "row/1005"), foreign_holder);
  servers[1].stop();
  EXPECT_GT(time_to_fail(set), 900ms);
  EXPECT_LT(time_to_fail(set), 20ms);
}

TEST_P(MajorityExtend, DoesNotWaitForAReplicaThatWasRemoved) {
  mcl::LockSet set = lock_set();
  EXPECT_TRUE(extend(set));
  sim::sleep(1s);
  servers[2].ask("delete memcachedlock:^2^" + key_at(servers[0], "row/1005"));
  servers[1].stop();
  EXPECT_LT(time_to_fail(set), 50ms);
}

using MajorityExtendAtExit = SetFixture;

TEST_F(MajorityExtendAtExit, DoesNotWaitForTheThirdReplica) {
  sim::Time exit_began{};
  sim::Process([&] {
    // With few threads, waiting extensions would leave none to stop the repairs of the same pool.
    mcl::set_thread_limit(4);
    const mcl::MemcachedClient own = new_client();
    std::deque<mcl::LockSet> sets;
    for (const std::string& row : rows(20)) {
      const std::vector keys{key_at(servers[0], "a" + row), key_at(servers[2], "z" + row)};
      sets.emplace_back(own, keys, mcl::LockOptions{.renew = false, .majority = true}).lock();
      store(servers[2], "^2^" + keys[0], foreign_holder);
    }
    servers[1].stop();
    std::deque<event_loop::Extend> pending;
    for (mcl::LockSet& set : sets) pending.emplace_back(set);
    sim::sleep(100ms);
    exit_began = sim::now();
    sim::this_process::exit();
  }).join();
  EXPECT_LT(sim::now() - exit_began, 100ms);
}

INSTANTIATE_TEST_SUITE_P(OnEventLoop, MajorityExtend, testing::Bool());

}  // namespace
}  // namespace majority_extend_test
