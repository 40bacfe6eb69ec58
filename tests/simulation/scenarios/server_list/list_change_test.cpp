// Races between a server list change and the renewals and named owners of running clients.
#include <deque>
#include <map>
#include <memcachedlock/move_servers.hpp>

#include "scenario.hpp"

namespace list_change_test {
namespace {

struct Conflict {};
using Client = mcl::MemcachedClient;

class ListChange : public testing::Test {
 protected:
  std::string moving_key() const {
    for (int number = 0;; ++number) {
      const std::string key = "key" + std::to_string(number);
      if (Client(old_list).server_of(key).to_string() == leaving.address() &&
          Client(new_list).server_of(key).to_string() == staying.address())
        return key;
    }
  }
  void begin_move() const {
    mcl::move_servers(Client(old_list), new_list, {.part = mcl::MoveOptions::Part::begin});
  }
  mcl::FencingToken next_token(const std::string& key, const mcl::LockOptions& options = {}) const {
    mcl::RLock lock(Client(old_list, only_pausing), key, options);
    const std::lock_guard held(lock);
    return lock.fencing_token();
  }

  sim::Server leaving{{.port = 11'211}};
  sim::Server staying{{.port = 11'212}};
  sim::Server added{{.port = 11'214}};
  const std::string old_list = leaving.address() + ',' + staying.address();
  const std::string new_list = staying.address() + ',' + added.address();
  const mcl::OwnerId team = mcl::OwnerId::named("team");
};

// Fault: the response to the renewal's entry at the new server is 50 ms late. Promise: extend() does
// not take that entry for another owner's.
TEST_F(ListChange, ExtendDoesNotFailOnItsOwnEntry) {
  const std::string key = moving_key();
  mcl::Lock lock(Client(old_list), key);
  lock.lock();
  begin_move();
  staying.delay_after("add", 50ms);
  sim::await([&] { return !staying.get("memcachedlock:" + key).empty(); });
  EXPECT_NO_THROW(EXPECT_TRUE(lock.extend()));
}

// Members come and go while a change begins, and is then finished or reverted. Promise: those that
// hold the lock together have one token.
TEST_F(ListChange, MembersGetOneToken) {
  const std::string key = moving_key();
  const bool reverts = sim::chance(0.5);
  sim::faults.delay = sim::faults.server_yield = 0.02;
  sim::faults.longest = 100ms;
  std::map<int, mcl::FencingToken> tokens;
  bool is_done = false;
  std::deque<sim::Process> members;
  for (int number = 0; number < 3; ++number) {
    members.emplace_back([&, number] {
      mcl::RLock lock(Client(old_list), key, {.timeout = 3s, .owner = team});
      while (!is_done) {
        lock.lock();
        for (const auto& [other, token] : tokens)
          EXPECT_EQ(token, lock.fencing_token()) << (reverts ? "reverted" : "finished");
        tokens[number] = lock.fencing_token();
        sim::sleep(sim::between(1ms, 2s));
        tokens.erase(number);
        lock.unlock();
        sim::sleep(sim::between(1ms, 1s));
      }
    });
  }
  sim::sleep(sim::between(100ms, 2s));
  begin_move();
  sim::sleep(sim::between(100ms, 2s));
  mcl::move_servers(Client(old_list), reverts ? old_list : new_list);
  sim::sleep(2s);
  is_done = true;
}

// Fault: a named owner's with_zlock call is cut off from the new server, and its lease lapses. A
// change begins twice, and is interrupted while only the old server has the higher FLOOR.
TEST_F(ListChange, LapsedMemberStoresNoTokenBelowTheFloor) {
  const std::string key = moving_key();
  (void)next_token(key);
  bool holds = false;
  const sim::Process holder([&] {
    const Client client(old_list, {.connect_timeout = 5min, .operation_timeout = 5min});
    const auto work = [&] {
      holds = true;
      sim::sleep(2min);
    };
    mcl::with_zlock<Conflict>(client, key, work, {.timeout = 2min, .owner = team})();
  });
  sim::await([&] { return holds; });
  sim::partition(&holder.host(), &staying.host());
  const auto floor = [&] {
    const std::string item = leaving.get("memcachedlock:^server");
    return item.substr(item.find('@'));
  };
  begin_move();
  const std::string first_floor = floor();
  sim::sleep(1s);
  sim::partition(&holder.host(), &leaving.host());
  added.stop();
  sim::sleep(2s);
  added.start();
  const sim::Process mover([&] { begin_move(); });
  while (floor() == first_floor) sim::sleep(10us);
  mover.kill();
  const mcl::FencingToken before = next_token(key);

  // The holder reaches the new server, and learns nothing from the old one.
  sim::heal_network();
  sim::partition(&holder.host(), &leaving.host());
  for (int wait = 0; wait < 400 && !staying.get("memcachedlock:" + key).contains(" #"); ++wait)
    sim::sleep(100ms);
  EXPECT_GT(next_token(key, {.owner = team}), before);
}

}  // namespace
}  // namespace list_change_test
