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
