// TimedOut and a worker's status name the restart guard and its time left.
#include <array>

#include "scenario.hpp"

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

/// A client that has used three servers for a while.
class VisibleGuard : public testing::Test {
 protected:
  VisibleGuard() {
    mcl::LockSet all(client, std::vector{first, key_at(servers[1]), key_at(servers[2])},
                     {.renew = true});
    const std::lock_guard held(all);
    sim::sleep(1min);
  }
  [[nodiscard]] std::string key_at(const sim::Server& server) const {
    std::string key = "key";
    while (client.server_of(key).to_string() != server.address()) key += 'y';
    return key;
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

TEST_F(VisibleGuard, NotInATimeoutBehindAHolder) {
  const mcl::LockedWorker holder(client, first, work);
  sim::sleep(1s);
  EXPECT_EQ(time_named_by(mcl::Lock(client, first, {.max_wait = 10s})), 0ms);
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
