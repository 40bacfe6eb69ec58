// Fencing tokens rise over restarts and moves, also for clients that know nothing of the past.
#include <memcachedlock/move_servers.hpp>
#include <sstream>

#include "scenario.hpp"

namespace tokens_test {
namespace {

/// Returns the fencing token that a new client gets.
mcl::FencingToken next_token(const std::string& servers, const std::string& key,
                             const mcl::LockOptions& options = {}) {
  mcl::RLock lock(mcl::MemcachedClient(servers, only_pausing), key, options);
  lock.lock();
  const mcl::FencingToken token = lock.fencing_token();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  return token;
}

mcl::LockOptions of_team() { return {.renew = true, .owner = mcl::OwnerId::named("team")}; }

/// Restarts a server in a later second, so that its clock has gone on.
void restart(sim::Server& server) {
  server.stop();
  sim::sleep(2s);
  server.start();
}

// Fault: a holder is paused, and its server restarts. It writes its entry again after another
// client has held the lock. Promise: a member that joins that entry gets a new token.
TEST(TokenOfAnOwner, IsNotKeptByALateRenewal) {
  sim::Server server;
  bool holds = false;
  const sim::Process holder([&] {
    mcl::RLock lock(mcl::MemcachedClient(server.address()), "key", of_team());
    lock.lock();
    holds = true;
    sim::sleep(100s);
  });
  sim::await([&] { return holds; });
  sim::sleep(2s);
  holder.pause();
  server.restart();
  (void)next_token(server.address(), "other", {.restart_guard = mcl::RestartGuard::off});
  sim::sleep(6s);  // so that no client pauses
  bool has_read = false;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command == "gets" && key.ends_with(":key") && !std::exchange(has_read, true))
      holder.pause();
  };
  holder.resume();
  sim::await([&] { return has_read; });
  const auto before = next_token(server.address(), "key", {});
  holder.resume();
  sim::await([&] { return server.get("memcachedlock:key").find(":team@") != std::string::npos; });
  EXPECT_GT(next_token(server.address(), "key", of_team()), before);
}

// Fault: the entry of a dead member outlasts a move, and another member still knows the old list.
TEST(TokenOfAnOwner, IsNotTakenFromTheOldServerAfterAMove) {
  const sim::Server server;
  const sim::Server next;
  mcl::RLock member(mcl::MemcachedClient(server.address()), "key", of_team());
  member.lock();
  member.unlock();
  sim::Process([&] {
    mcl::RLock lock(mcl::MemcachedClient(server.address()), "key", of_team());
    lock.lock();
    sim::this_process::kill();
  }).join();
  (void)mcl::move_servers(mcl::MemcachedClient(server.address()), next.address());
  const auto before = next_token(next.address(), "key");
  member.lock();
  EXPECT_GT(member.fencing_token(), before);
}

TEST(TokenOfAnOwner, IsKeptOverARestartWithinItsLease) {
  sim::Server server;
  mcl::RLock lock(mcl::MemcachedClient(server.address()), "key",
                  {.owner = mcl::OwnerId::named("team")});
  const std::lock_guard held(lock);
  restart(server);
  (void)next_token(server.address(), "other");  // makes the server item, so one renewal suffices
  EXPECT_TRUE(lock.extend());
  const mcl::FencingToken kept = lock.fencing_token();
  sim::Process([&] { EXPECT_EQ(next_token(server.address(), "key", of_team()), kept); }).join();
}

/// Four servers, of which a move replaces the first by the last. The clock of the third is ahead by
/// `lead`.
class Tokens : public testing::Test {
 protected:
  explicit Tokens(sim::Time lead = 1h) : ahead({.port = 11'213, .clock = {.wall = lead}}) {}

  /// Returns a key with these home servers by the old and by the new list.
  std::string key_at(const sim::Server& old_home, const sim::Server& new_home) const {
    const mcl::MemcachedClient by_old(old_list);
    const mcl::MemcachedClient by_new(new_list);
    for (int number = 0;; ++number) {
      std::string key = "key" + std::to_string(number);
      if (by_old.server_of(key).to_string() == old_home.address() &&
          by_new.server_of(key).to_string() == new_home.address()) {
        return key;
      }
    }
  }
  void move_to(const std::string& list,
               mcl::MoveOptions::Part part = mcl::MoveOptions::Part::all) const {
    mcl::move_servers(mcl::MemcachedClient(old_list), list, {.part = part});
  }
  void begin_move() const { move_to(new_list, mcl::MoveOptions::Part::begin); }
  /// Checks that the tokens of a key rise over a restart of the server `staying`.
  void expect_rise_over_restart(const std::string& list) {
    const std::string key = key_at(staying, staying);
    mcl::FencingToken before;
    for (int hold = 0; hold < 10; ++hold) before = next_token(list, key);  // raises the CAS id
    restart(staying);
    EXPECT_GT(next_token(list, key), before);
  }

  sim::Server leaving{{.port = 11'211}};
  sim::Server staying{{.port = 11'212}};
  sim::Server ahead;
  sim::Server added{{.port = 11'214}};
  const std::string old_list = leaving.address() + ',' + staying.address() + ',' + ahead.address();
  const std::string new_list = staying.address() + ',' + ahead.address() + ',' + added.address();
};

class TokensByEqualClocks : public Tokens {
 protected:
  TokensByEqualClocks() : Tokens(0s) {}

  void begin_move_with_higher_floor_at_leaving() {
    const auto floor = [&] {
      const std::string item = leaving.get("memcachedlock:^server");
      return item.substr(item.find('@'));
    };
    begin_move();
    const std::string first_floor = floor();
    restart(added);
    const sim::Process mover([&] { begin_move(); });
    while (floor() == first_floor) sim::sleep(10us);
    mover.kill();
  }
};

// Fault: a server restarts again and again. Its new numbers come from a server whose clock is
// ahead.
TEST_F(Tokens, RiseBesideAServerWhoseClockIsAhead) {
  for (int start = 0; start < 3; ++start) expect_rise_over_restart(old_list);
}

// Fault: a client makes a lost item while the numbers of the others rise, and dies as it shares its
// number. Promise: no server has a number that the others can't get above.
TEST_F(Tokens, AreMadeFromNoNumberThatOnlyOneServerHas) {
  const auto number_at = [](const sim::Server& server) {
    std::istringstream item(server.get("memcachedlock:^server"));
    std::string word;
    std::uint64_t number = 0;
    item >> word >> word >> number;
    return number;
  };
  const std::string key = key_at(staying, staying);
  (void)next_token(old_list, key);
  restart(staying);
  restart(leaving);
  sim::sleep(1min);
  staying.after_command = [](std::string_view command, std::string_view item) {
    if (command == "add" && item.ends_with("^server")) sim::sleep(500ms);
  };
  const sim::Process slow([&] { (void)next_token(old_list, key); });
  sim::await([&] { return number_at(staying) != 0; });
  (void)next_token(old_list, key_at(leaving, ahead), {.restart_guard = mcl::RestartGuard::off});
  const std::uint64_t before = number_at(ahead);
  while (number_at(ahead) == before && number_at(leaving) == before) {
    ASSERT_TRUE(slow.is_alive());
    sim::sleep(50us);
  }
  slow.kill();
  EXPECT_GE(number_at(staying), std::max(number_at(ahead), number_at(leaving)));
}

// Fault: the server whose clock is ahead dies, and is taken off the list.
TEST_F(Tokens, RiseIfTheServerWhoseClockIsAheadIsGone) {
  const std::string key = key_at(ahead, ahead);
  const mcl::FencingToken before = next_token(old_list, key);
  ahead.stop();
  const std::string rest = leaving.address() + ',' + staying.address();
  mcl::move_servers(mcl::MemcachedClient(old_list), rest,
                    {.gone = mcl::parse_servers(ahead.address())});
  EXPECT_GT(next_token(rest, key), before);
}

// Fault: a server has got its number from the one whose clock is ahead, and then all restart.
TEST_F(Tokens, RiseIfAllServersRestart) {
  const std::string key = key_at(staying, staying);
  (void)next_token(old_list, key);
  restart(staying);
  const mcl::FencingToken before = next_token(old_list, key);
  for (sim::Server* const server : {&leaving, &staying, &ahead}) restart(*server);
  EXPECT_GT(next_token(old_list, key), before);
}

// Fault: a server restarts again and again, and a mover makes the lost item, in each of its steps.
TEST_F(Tokens, RiseAfterAMoverHasMadeALostItem) {
  (void)next_token(old_list, "key");
  restart(staying);
  begin_move();
  expect_rise_over_restart(old_list);
  restart(staying);
  move_to(old_list);
  expect_rise_over_restart(old_list);
  move_to(new_list);
  restart(staying);
  move_to(new_list);
  expect_rise_over_restart(new_list);
}

// Fault: a mover begins again, and dies when only the first server has its higher floor. That
// server restarts, and gets the former floor from the others.
TEST_F(TokensByEqualClocks, RiseIfTheOnlyServerWithAHigherFloorRestarts) {
  const std::string key = key_at(leaving, staying);
  (void)next_token(old_list, key);
  begin_move_with_higher_floor_at_leaving();
  const mcl::FencingToken before = next_token(old_list, key);
  restart(leaving);
  EXPECT_GT(next_token(old_list, key), before);
}

// Fault: a mover dies after the first server. The number of the added server is shared, so the
// others seem to have gone back. One of them grants the key alone, and restarts.
TEST_F(TokensByEqualClocks, RiseIfAServerRestartsThatAMoveHasNotReached) {
  (void)next_token(old_list, "key");
  const sim::Process mover([&] { begin_move(); });
  while (leaving.get("memcachedlock:^server").find('>') == std::string::npos) sim::sleep(10us);
  mover.kill();
  sim::sleep(2s);
  (void)next_token(old_list, key_at(leaving, added));
  const std::string key = key_at(ahead, added);
  mcl::FencingToken before;
  for (int hold = 0; hold < 20; ++hold) before = next_token(old_list, key);  // raises the CAS id
  restart(ahead);
  EXPECT_GT(next_token(old_list, key), before);
}

// Fault: an extension reaches the new home server only after the move, when another client has held
// the lock. Promise: the lease, which has ended unseen, does not go on with its old token.
TEST_F(Tokens, AreNotKeptByALateExtensionAtTheNewServer) {
  const std::string key = key_at(leaving, staying);
  bool holds = false;
  const sim::Process holder([&] {
    mcl::Lock lock(
        mcl::MemcachedClient(old_list, {.connect_timeout = 5min, .operation_timeout = 5min}), key,
        {.renew = false});
    lock.lock();
    holds = true;
    sim::sleep(5s);
    EXPECT_FALSE(lock.extend());
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  });
  sim::await([&] { return holds; });
  sim::partition(&holder.host(), &staying.host());
  move_to(new_list);
  (void)next_token(new_list, key);
  sim::heal_network();
}

/// The parameter is the number of writes that reach the new server before the holder crashes.
class LateEntryOfAnOwner : public TokensByEqualClocks, public testing::WithParamInterface<int> {
 protected:
  void expect_rise_after(const std::string& list, const std::function<void()>& change_list) {
    const std::string key = key_at(leaving, staying);
    bool holds = false;
    const sim::Process holder([&] {
      const mcl::MemcachedClient client(old_list,
                                        {.connect_timeout = 5min, .operation_timeout = 5min});
      mcl::RLock lock(client, key, of_team());
      lock.lock();
      holds = true;
      sim::sleep(5min);
    });
    sim::await([&] { return holds; });
    sim::partition(&holder.host(), &staying.host());
    change_list();
    const mcl::FencingToken before = next_token(list, key);

    int writes = 0;
    staying.after_command = [&](std::string_view command, std::string_view item) {
      if (command != "gets" && item.ends_with(key) && ++writes == GetParam()) holder.kill();
    };
    sim::heal_network();
    sim::await([&] { return writes >= GetParam(); });
    staying.after_command = nullptr;
    EXPECT_GT(next_token(list, key, of_team()), before);
  }
};

// Fault: the holder of a named owner reaches the new home server only after the move, when another
// client has held the lock. Promise: a member that joins its entry there gets a new token.
TEST_P(LateEntryOfAnOwner, DoesNotKeepItsToken) {
  expect_rise_after(new_list, [&] { move_to(new_list); });
}

// The late entry must not get a new token either, because its writer does not know the floor.
TEST_P(LateEntryOfAnOwner, GetsNoTokenBelowTheFloorOfTheOldServer) {
  expect_rise_after(old_list, [&] { begin_move_with_higher_floor_at_leaving(); });
}

INSTANTIATE_TEST_SUITE_P(Writes, LateEntryOfAnOwner, testing::Values(1, 2));

}  // namespace
}  // namespace tokens_test
