// One thread renews all leases on a server. These tests keep it busy, so that some renewal is
// always due, and check what that does to other leases.
#include <algorithm>
#include <deque>
#include <map>

#include "scenario.hpp"

namespace renewal_backlog_test {
namespace {

struct Conflict {};

class RenewalBacklog : public testing::Test {
 protected:
  /// Each client needs a round trip per renewal, so 55 of them ask for 1.1 s of work per second.
  RenewalBacklog() {
    server.host().lag = 20ms;
    for (int index = 0; index < 55; ++index) {
      short_leases
          .emplace_back(mcl::MemcachedClient(server.address()), std::to_string(index),
                        mcl::LockOptions{.timeout = 3s})
          .lock();
    }
  }
  void TearDown() override {
    EXPECT_TRUE(std::ranges::all_of(short_leases, &mcl::Lock::owns_lock));
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
  std::deque<mcl::Lock> short_leases;
};

TEST_F(RenewalBacklog, LeavesALongLeaseMostOfItsMargin) {
  mcl::Lock lock(client, "leader");
  lock.lock();
  for (int second = 0; second < 35; ++second) {
    sim::sleep(1s);
    EXPECT_TRUE(sim::is_within(lock.remaining(), 16s, 30s));
  }
}

TEST_F(RenewalBacklog, DoesNotLetAWaiterTakeTheKeyOfAZLock) {
  bool is_working = false;
  const sim::Process waiter([&] {
    sim::await([&] { return is_working; });
    mcl::with_zlock<Conflict>(mcl::MemcachedClient(server.address()), "page",
                              [&] { EXPECT_FALSE(is_working); })();
  });
  sim::sleep(5s);
  mcl::with_zlock<Conflict>(client, "page", [&] {
    is_working = true;
    sim::sleep(5s);
    is_working = false;
  })();
}

TEST_F(RenewalBacklog, RenewsAFirstLeaseThatHasLapsedInAStall) {
  bool is_working = false;
  const sim::Process waiter([&] {
    sim::await([&] { return is_working; });
    server.pause(450ms);
    sim::sleep(3s);
    mcl::with_zlock<Conflict>(mcl::MemcachedClient(server.address()), "page",
                              [&] { EXPECT_FALSE(is_working); })();
  });
  sim::sleep(5s);
  mcl::with_zlock<Conflict>(client, "page", [&] {
    is_working = true;
    sim::sleep(7s);
    is_working = false;
  })();
}

TEST(FirstLeases, OfManyClientsCostNoOtherLease) {
  const sim::Server server;
  server.host().lag = 60ms;
  mcl::Lock job(mcl::MemcachedClient(server.address()), "job", {.timeout = 3s});
  job.lock();
  const sim::Time end = sim::now() + 20s;
  std::deque<std::jthread> writers;
  for (int index = 0; index < 40; ++index) {
    writers.emplace_back([&server, end, key = "page" + std::to_string(index)] {
      sim::sleep(sim::between(1s, 3s));
      const auto save = mcl::with_zlock<Conflict>(mcl::MemcachedClient(server.address()), key, [] {
        sim::sleep(sim::between(1'500ms, 4'500ms));
      });
      while (sim::now() < end) save();
    });
  }
  writers.clear();
  EXPECT_TRUE(job.owns_lock());
}

// The restart watch polls a distant server continuously while it has 1,000 keys to watch, and so
// competes with the renewals for a connection.
class LargeSet : public testing::Test {
 protected:
  LargeSet() { server.host().lag = 100ms; }
  [[nodiscard]] mcl::LockSet lock_set() const {
    std::vector<std::string> keys;
    for (int index = 0; index < 1'000; ++index) keys.push_back("row" + std::to_string(index));
    mcl::LockSet set(client, keys, {.timeout = 13s});
    set.lock();
    return set;
  }

  const sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(LargeSet, KeepsItsLeaseBesideTheRestartWatch) {
  const mcl::LockSet rows = lock_set();
  sim::sleep(20s);
  EXPECT_TRUE(rows.owns_lock());
}

// The renewal of the set takes up to three quarters of its window.
TEST_F(LargeSet, CostsNoShortLease) {
  const mcl::LockSet rows = lock_set();
  sim::sleep(sim::between(1ms, 500ms));
  mcl::Lock lock(client, "short", {.timeout = 1'500ms});
  lock.lock();
  sim::sleep(20s);
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_TRUE(rows.owns_lock());
}

TEST(LateResponses, CostNoLeaseBesideZLocks) {
  std::map<std::thread::id, int> responses;  // per connection
  sim::Server server;
  const mcl::MemcachedClient client(server.address());
  std::deque<mcl::Lock> locks;
  for (int index = 0; index < 20; ++index)
    locks.emplace_back(client, std::to_string(index), mcl::LockOptions{.timeout = 3s}).lock();
  server.before_response = [&] {
    if (++responses[std::this_thread::get_id()] % 3 == 0) sim::sleep(400ms);
  };

  std::deque<std::jthread> writers;
  for (int index = 0; index < 10; ++index) {
    writers.emplace_back([&client, key = "page" + std::to_string(index)] {
      for (int call = 0; call < 15; ++call)
        mcl::with_zlock<Conflict>(client, key, [] { sim::sleep(600ms); })();
    });
  }
  writers.clear();
  EXPECT_TRUE(std::ranges::all_of(locks, &mcl::Lock::owns_lock));
}

}  // namespace
}  // namespace renewal_backlog_test
