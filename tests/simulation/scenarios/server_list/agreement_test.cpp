// All clients lock a key at the same servers, while leases run and the server list changes.
#include <algorithm>
#include <array>
#include <set>

#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace agreement_test {
namespace {

constexpr int keys = 60;
constexpr auto wait_of_move = 30'300ms;  // the lease, and 1 % for clocks that differ

std::string key(int number) { return "key" + std::to_string(number); }

std::string alias(const sim::Server& server) {
  return "localhost:" + std::to_string(server.port());
}

std::string item(const sim::Server& server) { return server.get("memcachedlock:^server"); }

void put_item(const sim::Server& server, const std::string& text) {
  ASSERT_EQ(
      server.ask("set memcachedlock:^server 0 0 " + std::to_string(text.size()) + "\r\n" + text),
      "STORED\r\n");
}

class Agreement : public testing::Test {
 protected:
  sim::Server a;
  sim::Server b;
  sim::Server c;
  const std::string ab = a.address() + "," + b.address();
  const std::string abc = ab + "," + c.address();
};

// Promise: each server has the whole time limit to answer, however many servers are asked.
TEST(ManyServers, MayBeSlow) {
  std::array<sim::Server, 12> servers;
  std::string list;
  for (sim::Server& server : servers) {
    list += (list.empty() ? "" : ",") + server.address();
  }
  sim::element_of(servers).pause(990ms);
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(list), "key").try_lock());
}

TEST_F(Agreement, AnOutdatedServerListLosesTheLock) {
  const auto recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client(a.address(), {.observer = recorder});
  mcl::Lock lock(client, "key", {.renew = true});
  lock.lock();
  const std::string before = item(a);
  put_item(a, "mcl-server1 abc 5 30000 9 *" + a.address() + "," + b.address());
  sim::sleep(29s);
  EXPECT_FALSE(lock.lost().stop_requested());
  sim::sleep(500ms);  // no renewal has counted
  EXPECT_TRUE(lock.lost().stop_requested());
  EXPECT_GE(recorder->count(mcl::EventKind::servers_differ), 1);
  EXPECT_THROW((void)mcl::Lock(client, "other").try_lock(), mcl::ServersDiffer);
  put_item(a, before);
  sim::sleep(1s);  // the client checks once a second
  EXPECT_TRUE(mcl::Lock(client, "other", {.restart_guard = mcl::RestartGuard::off}).try_lock());
}

TEST_F(Agreement, TooManyServersAreNoList) {
  std::string list = a.address();
  for (int i = 1; i <= 100; ++i) list += ",127.0.0.2:" + std::to_string(i);
  EXPECT_THROW((void)mcl::MemcachedClient(list), mcl::InvalidServers);
  put_item(a, "mcl-server1 ab 5 1000 9 *" + list);
  EXPECT_THROW((void)mcl::Lock(mcl::MemcachedClient(a.address()), "key").try_lock(),
               mcl::ServerError);
}

// Fault: a server hangs when a client wants a longer lease than any before. Promise: that lease is
// refused each time, until all servers have noted it.
TEST_F(Agreement, ALongerLeaseNeedsAllServersEachTime) {
  const mcl::MemcachedClient client(ab);
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
  int number = 0;
  const auto next_at_a = [&] {
    while (client.server_of(key(++number)).to_string() != a.address()) {
    }
    return key(number);
  };
  b.pause();
  for (int tries = 0; tries < 3; ++tries) {
    mcl::Lock longer(client, next_at_a(), {.timeout = 1min});
    EXPECT_THROW((void)longer.try_lock(), mcl::Unavailable);
  }
  EXPECT_TRUE(mcl::Lock(client, next_at_a()).try_lock());
  b.resume();
  EXPECT_TRUE(mcl::Lock(client, next_at_a(), {.timeout = 1min}).try_lock());
  EXPECT_NE(item(b).find(" 60000 "), std::string::npos);
}

// ---- Moves: an operator changes the server list.

class Moving : public Agreement {
 protected:
  static mcl::Moved move(const std::string& from, const std::string& to,
                         const mcl::MoveOptions& options = {}) {
    return mcl::move_servers(mcl::MemcachedClient(from), to, options);
  }
  /// A key whose home server changes with the move.
  static std::string moving_key(const std::string& from, const std::string& to) {
    const mcl::MemcachedClient old(from);
    const mcl::MemcachedClient fresh(to);
    for (int i = 0;; ++i) {
      if (old.server_of(key(i)) != fresh.server_of(key(i))) return key(i);
    }
  }
};

// Fault: a client makes the item of the new server before the mover does, as after a restart.
// Promise: strict clients need not wait there.
TEST_F(Moving, LeavesNoRestartGuardAtANewServer) {
  const std::string moving = moving_key(ab, abc);
  const mcl::MoveOptions begin{.part = mcl::MoveOptions::Part::begin};
  ASSERT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "first").try_lock());
  ASSERT_EQ(move(ab, abc, begin), mcl::Moved::begun);
  ASSERT_EQ(c.ask("delete memcachedlock:^server"), "DELETED\r\n");
  mcl::Lock early(mcl::MemcachedClient(abc), moving);
  ASSERT_TRUE(early.try_lock());
  ASSERT_EQ(early.release(), mcl::Release::released);
  ASSERT_EQ(move(ab, abc, {.wait = 0ms}), mcl::Moved::moved);
  const mcl::MemcachedClient client(abc, {.restart_window = 1h});
  EXPECT_TRUE(mcl::Lock(client, moving, {.restart_guard = mcl::RestartGuard::strict}).try_lock());
}

// Fault: the new server restarts just before the last step, and a second mover removes its restart
// guard. Promise: the first mover waits again, so there is one holder.
TEST_F(Moving, IsNotFinishedByAWaitFromBeforeARestart) {
  const std::string moving = moving_key(ab, abc);
  const mcl::LockOptions options{.renew = false, .restart_guard = mcl::RestartGuard::off};
  mcl::Lock first(mcl::MemcachedClient(ab), moving, options);
  ASSERT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "first", options).try_lock());
  bool has_restarted = false;
  const auto before_finish = [&](const mcl::MoveProgress& progress) {
    if (progress.step != mcl::MoveProgress::Step::finish || std::exchange(has_restarted, true))
      return;
    first.lock();
    c.restart();
    EXPECT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  };
  ASSERT_EQ(move(ab, abc, {.progress = before_finish}), mcl::Moved::moved);
  EXPECT_FALSE(first.owns_lock()) << "no guard keeps others out of the new server";
}

TEST_F(Moving, ClientsFollowWithoutAPauseAndTokensRise) {
  const auto recorder = std::make_shared<Recorder>();
  const std::string moving = moving_key(ab, abc);
  const sim::Process worker([&] {
    mcl::Lock lock(mcl::MemcachedClient(ab, {.observer = recorder}), moving);
    for (mcl::FencingToken last; sim::now() < 40s; sim::sleep(sim::between(100us, 1s))) {
      EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 0s, 30ms));
      EXPECT_GT(lock.fencing_token(), last);
      last = lock.fencing_token();
      EXPECT_EQ(lock.release(), mcl::Release::released);
    }
  });
  sim::sleep(5s);
  const sim::Time taken = sim::time_of([&] { EXPECT_EQ(move(ab, abc), mcl::Moved::moved); });
  EXPECT_TRUE(sim::is_within(taken, wait_of_move, wait_of_move + 20ms));
  worker.join();
  EXPECT_EQ(recorder->count(mcl::EventKind::servers_moved), 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 0);
  EXPECT_THROW((void)mcl::Lock(mcl::MemcachedClient(ab), moving).try_lock(), mcl::ServersDiffer);
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(abc), moving).try_lock());
  EXPECT_EQ(move(abc, abc), mcl::Moved::already);
  EXPECT_EQ(move(ab, abc), mcl::Moved::already);
}

// Promise: during a move, clients of the old list and of the new one exclude each other.
TEST_F(Moving, ClientsOfBothListsExcludeEachOther) {
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "key").try_lock());
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  const mcl::MemcachedClient old(ab);
  const mcl::MemcachedClient fresh(abc);
  for (int i = 0; i < keys; ++i) {
    for (const auto& [one, other] : {std::pair(&old, &fresh), std::pair(&fresh, &old)}) {
      mcl::Lock first(*one, key(i));
      ASSERT_TRUE(first.try_lock());
      EXPECT_FALSE(mcl::Lock(*other, key(i)).try_lock());
      const auto token = first.fencing_token();
      EXPECT_EQ(first.release(), mcl::Release::released);
      mcl::Lock second(*other, key(i));
      ASSERT_TRUE(second.try_lock());
      EXPECT_GT(second.fencing_token(), token);
    }
  }
  EXPECT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::finish, .wait = 0s}), mcl::Moved::moved);
}

// Promise: a holder that renews its lock keeps it while the server list changes.
TEST_F(Moving, AHolderThatRenewsKeepsTheLockThroughMoves) {
  const auto recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client(ab, {.observer = recorder});
  const std::string moving = moving_key(ab, abc);
  mcl::Lock lock(client, moving, {.renew = true});
  lock.lock();
  const auto token = lock.fencing_token();
  EXPECT_EQ(move(ab, abc), mcl::Moved::moved);
  EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(abc), moving).try_lock());
  EXPECT_EQ(move(abc, ab), mcl::Moved::moved);
  EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(ab), moving).try_lock());
  EXPECT_EQ(move(ab, abc), mcl::Moved::moved);
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  mcl::Lock next(mcl::MemcachedClient(abc), moving);
  EXPECT_TRUE(next.try_lock());
  EXPECT_GT(next.fencing_token(), token);
}

// Promise: during a move, extend() also acquires the key at its new home server.
TEST_F(Moving, AnExtensionLocksAtTheNewServerToo) {
  const mcl::MemcachedClient client(ab);
  const std::string moving = moving_key(ab, abc);
  mcl::Lock lock(client, moving, {.renew = false});
  lock.lock();
  bool is_moved = false;
  const sim::Process mover([&] {
    EXPECT_EQ(move(ab, abc), mcl::Moved::moved);
    is_moved = true;
  });
  while (!is_moved) {
    ASSERT_TRUE(lock.extend());
    sim::sleep(sim::between(100ms, 20s));
  }
  mover.join();
  EXPECT_TRUE(lock.extend());
  EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(abc), moving).try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(abc), moving).try_lock());
}

TEST_F(Moving, ReservationsAndNamedOwnersGoAlong) {
  const std::string moving = moving_key(ab, abc);
  const mcl::LockOptions team{.owner = mcl::OwnerId::named("team")};
  const mcl::MemcachedClient client(ab);
  mcl::RLock one(client, moving, team);
  one.lock();
  const auto token = one.fencing_token();
  one.unlock();
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  one.lock();
  const auto during = one.fencing_token();
  EXPECT_GT(during, token);
  sim::Process([&] {
    mcl::RLock other(mcl::MemcachedClient(abc), moving, team);
    EXPECT_TRUE(other.try_lock());
    EXPECT_EQ(other.fencing_token(), during);
    EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(abc), moving).try_lock());
  }).join();
  EXPECT_EQ(one.release(), mcl::Release::released);
  EXPECT_TRUE(mcl::Lock(client, moving).try_lock());
}

/// Ends its process after so many answers.
class Mortal : public mcl::Observer {
 public:
  explicit Mortal(int requests) : left_(requests) {}
  void on_event(const mcl::Event& /*event*/) override {}
  void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*duration*/) override {
    if (--left_ == 0) sim::this_process::kill();
  }

 private:
  int left_;
};

// Fault: the process that makes a move dies, after each of its requests in turn. Promise: clients
// of both lists exclude each other or get an error, and fencing tokens rise. Another move completes
// the first.
TEST_F(Moving, TheMoverMayDieAfterAnyOfItsRequests) {
  const std::string moving = moving_key(ab, abc);
  mcl::FencingToken last;
  bool survived = false;
  for (int requests = 1; !survived; ++requests) {
    SCOPED_TRACE(requests);
    for (sim::Server* server : {&a, &b, &c}) server->ask("flush_all");
    last = {};  // the servers have lost their numbers
    const auto lock_once = [&](const std::string& list, const std::string& other) {
      mcl::Lock lock(mcl::MemcachedClient(list, only_pausing), moving);
      try {
        ASSERT_TRUE(lock.try_lock());
      } catch (const mcl::ServersDiffer&) {
        return;
      }
      EXPECT_GT(lock.fencing_token(), last);
      last = lock.fencing_token();
      try {
        EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(other), moving).try_lock());
      } catch (const mcl::ServersDiffer&) {
      }
    };
    lock_once(ab, abc);
    sim::Process([&] {
      const mcl::MemcachedClient client(ab, {.observer = std::make_shared<Mortal>(requests)});
      EXPECT_EQ(mcl::move_servers(client, abc), mcl::Moved::moved);
      survived = true;
    }).join();
    lock_once(ab, abc);
    lock_once(abc, ab);
    lock_once(ab, abc);
    // The mover may have died just after its last request.
    const bool has_ended = item(a).find(c.address()) != std::string::npos &&
                           (item(a) + item(b) + item(c)).find('>') == std::string::npos;
    EXPECT_TRUE(has_ended || !survived);
    EXPECT_EQ(move(ab, abc), has_ended ? mcl::Moved::already : mcl::Moved::moved);
    EXPECT_THROW((void)mcl::Lock(mcl::MemcachedClient(ab), moving).try_lock(), mcl::ServersDiffer);
    lock_once(abc, ab);
  }
}

TEST_F(Moving, NamesMayChangeWhileTheServersStay) {
  const mcl::MemcachedClient client(ab);
  const std::string names = alias(a) + "," + alias(b);
  std::vector<mcl::FencingToken> tokens(keys);
  const auto lock_all = [&](const mcl::MemcachedClient& by) {
    for (std::size_t i = 0; i < tokens.size(); ++i) {
      mcl::Lock lock(by, key(static_cast<int>(i)));
      ASSERT_TRUE(lock.try_lock());
      EXPECT_GT(lock.fencing_token(), tokens[i]);
      tokens[i] = lock.fencing_token();
    }
  };
  lock_all(client);
  ASSERT_EQ(move(ab, names, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  lock_all(client);
  lock_all(mcl::MemcachedClient(names));
  ASSERT_EQ(move(ab, names, {.wait = 0s}), mcl::Moved::moved);
  lock_all(client);
  lock_all(mcl::MemcachedClient(names));
}

TEST_F(Moving, AListOfOneGrows) {
  const mcl::MemcachedClient client(alias(a));
  const std::string to = a.address() + "," + b.address();
  const std::string moving = moving_key(a.address(), to);
  mcl::Lock lock(client, moving, {.renew = true});
  lock.lock();
  EXPECT_EQ(move(a.address(), to), mcl::Moved::moved);
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(to), moving).try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_TRUE(mcl::Lock(client, moving).try_lock());
}

TEST_F(Moving, AServerThatIsDeadForGoodIsLeftOut) {
  const mcl::MemcachedClient client(abc);
  std::vector<mcl::FencingToken> tokens;
  for (int i = 0; i < keys; ++i) {
    mcl::Lock lock(client, key(i));
    lock.lock();
    tokens.push_back(lock.fencing_token());
  }
  c.stop();
  EXPECT_THROW((void)move(abc, ab), mcl::Unavailable);
  EXPECT_EQ(move(abc, ab, {.gone = mcl::parse_servers(c.address())}), mcl::Moved::moved);
  for (int i = 0; i < keys; ++i) {  // also the keys of the dead server
    mcl::Lock lock(client, key(i));
    ASSERT_TRUE(lock.try_lock());
    EXPECT_GT(lock.fencing_token(), tokens[static_cast<std::size_t>(i)]);
  }
}

// Fault: a key's new home sends an acquire to the old one, which is dead. Before it gets there,
// another thread learns that the move has ended. Promise: the acquire returns to the new home.
TEST_F(Moving, AnAcquireLeavesADeadServerThatIsNoHomeAnyMore) {
  const std::string moving = moving_key(abc, ab);
  const mcl::MemcachedClient client(ab, {.operation_timeout = 5s});
  lock_once(mcl::Lock(mcl::MemcachedClient(abc), moving));
  c.stop();
  const std::jthread other_thread([&] {
    EXPECT_EQ(move(abc, ab, {.gone = mcl::parse_servers(c.address())}), mcl::Moved::moved);
    lock_once(mcl::Lock(client, "other"));
  });
  sim::sleep(wait_of_move - 1s);

  a.after_command = b.after_command = [=](std::string_view command, std::string_view name) {
    const bool leaves_new_home = command == "cas" && name.ends_with(moving);
    if (leaves_new_home) sim::sleep(2s);
  };
  mcl::Lock lock(client, moving, {.on_unavailable = mcl::OnUnavailable::retry});
  EXPECT_TRUE(lock.try_lock_for(5s));
}

// Fault: a client has the list from before a move, and the server that was left out hangs. Promise:
// once the client knows of the new list, no thread takes that for an outage and works unlocked.
TEST_F(Moving, AnOutdatedListIsNoOutage) {
  const std::string moving = moving_key(abc, ab);
  ASSERT_TRUE(mcl::Lock(mcl::MemcachedClient(abc), "first").try_lock());
  ASSERT_EQ(move(abc, ab), mcl::Moved::moved);
  c.pause(1min);
  const mcl::MemcachedClient outdated(abc);
  const auto expect_refusal = [&] {
    mcl::Lock lock(outdated, moving, {.on_unavailable = mcl::OnUnavailable::proceed});
    EXPECT_THROW((void)lock.try_lock_shared(), mcl::ServersDiffer);
  };
  const std::jthread first(expect_refusal);
  sim::sleep(500ms);
  expect_refusal();
}

TEST_F(Moving, WaitsForALeaseThatAnExtensionHasLengthened) {
  const mcl::MemcachedClient client(ab);
  const std::string moving = moving_key(ab, abc);
  mcl::RLock outer(client, moving, {.renew = false});
  mcl::RLock inner(client, moving, {.timeout = 5min, .renew = false});
  outer.lock();
  inner.lock();
  ASSERT_TRUE(inner.extend());
  ASSERT_EQ(move(ab, abc), mcl::Moved::moved);
  EXPECT_FALSE(outer.owns_lock());
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(abc), moving).try_lock());
}

TEST_F(Moving, KeepsALeaseThatHasGrown) {
  const mcl::MemcachedClient client(ab);
  mcl::ZLock<Conflict> lock(client, moving_key(ab, abc), {.renew = true, .first_lease = 100ms});
  lock.lock();
  const std::stop_token lost = lock.lost();
  sim::sleep(5s);
  ASSERT_EQ(move(ab, abc), mcl::Moved::moved);
  EXPECT_FALSE(lost.stop_requested());
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

// Fault: an extension stalls on its way to the key's new server, where a background renewal adds
// the entry first. Promise: the extension succeeds.
TEST_F(Moving, ExtendsALockWhoseRenewalReachesTheNewServerFirst) {
  const std::string moving = moving_key(ab, abc);
  mcl::Lock lock(mcl::MemcachedClient(ab, {.operation_timeout = 5s}), moving, {.timeout = 3s});
  lock.lock();
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);

  int reads = 0;
  c.after_command = [&](std::string_view command, std::string_view item) {
    if (command == "gets" && item.ends_with(moving) && ++reads == 1) sim::sleep(1500ms);
  };
  EXPECT_TRUE(lock.extend());
  EXPECT_GT(reads, 1);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_F(Moving, LetsTheMarginOfALeaseGrowAtItsNewHome) {
  const std::string moving = moving_key(ab, abc);
  mcl::ZLock<Conflict> lock(mcl::MemcachedClient(ab), moving,
                            {.renew = true, .first_lease = 100ms});
  lock.lock();
  ASSERT_EQ(move(ab, abc, {.wait = 500ms}), mcl::Moved::moved);
  sim::sleep(1min);

  c.pause();
  sim::sleep(10ms);
  const sim::Time end = sim::now() + lock.remaining();
  sim::await([lost = lock.lost()] { return lost.stop_requested(); });
  EXPECT_TRUE(sim::is_within(end - sim::now(), 490ms, 510ms));
  c.resume();
}

TEST_F(Moving, ResumesAHiddenLeaseAtBothHomes) {
  const std::string moving = moving_key(ab, abc);
  const sim::Process writer([&] {
    mcl::with_zlock<Conflict>(mcl::MemcachedClient(ab), moving, [] {
      sim::this_process::pause(2s);
      sim::sleep(10s);
    })();
  });
  sim::sleep(1s);
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  sim::sleep(2s);
  const long writes = c.counted({"cmd_set"});
  EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(ab), moving).try_lock_for(8s));
  EXPECT_LT(c.counted({"cmd_set"}), writes + 10) << "the second entry must not come and go";
}

TEST_F(Moving, LetsNoLeaseGrowBeyondItsTimeout) {
  const std::string moving = moving_key(ab, abc);
  mcl::ZLock<Conflict> hanging(mcl::MemcachedClient(ab), moving, {.first_lease = 400ms});
  hanging.lock();
  sim::sleep(12s);
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), moving).try_lock_for(23s));
  EXPECT_EQ(hanging.release(), mcl::Release::lost);
}

TEST_F(Moving, AFirstLeaseOutlastsTheRoundTripsToTheSlowerHome) {
  const auto recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client(a.address(), {.observer = recorder});
  const auto write =
      mcl::with_zlock<Conflict>(client, moving_key(a.address(), ab), sim::sleep, {.max_wait = 10s});
  write(1ms);
  ASSERT_EQ(move(a.address(), ab, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  write(1ms);

  sim::Server& slower = sim::chance(0.5) ? a : b;
  slower.after_command = [](std::string_view command, std::string_view /*key*/) {
    if (command == "add" || command == "cas") sim::sleep(360ms);
  };
  for (int call = 0; call < 3; ++call) write(1s);
  EXPECT_EQ(recorder->count(mcl::EventKind::acquired), 5);
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

// Each home server responds within the lease, but the two delays together exceed it. The acquire
// must start over instead of returning a lock whose lease has expired at the first server.
TEST_F(Moving, AnAcquireStartsOverIfItsLeaseExpiresBetweenTheTwoServers) {
  const mcl::MemcachedClient client(a.address());
  mcl::Lock lock(client, moving_key(a.address(), ab), {.timeout = 1s});
  const auto lock_and_release = [&] {
    lock.lock();
    EXPECT_TRUE(lock.owns_lock());
    EXPECT_EQ(lock.release(), mcl::Release::released);
  };
  lock_and_release();
  ASSERT_EQ(move(a.address(), ab, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  lock_and_release();

  std::set<const sim::Server*> delayed_servers;
  for (sim::Server* server : {&a, &b}) {
    server->after_command = [&, server](std::string_view command, std::string_view /*key*/) {
      if (command == "add" && delayed_servers.insert(server).second) sim::sleep(550ms);
    };
  }
  lock_and_release();
  EXPECT_EQ(delayed_servers.size(), 2U);
}

TEST_F(Moving, AFirstListCanBeGivenToo) {
  EXPECT_EQ(move(ab, ab, {.wait = 0s}), mcl::Moved::moved);
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "key").try_lock());
  EXPECT_THROW((void)mcl::Lock(mcl::MemcachedClient(abc), "key").try_lock(), mcl::ServersDiffer);
}

// ---- Moves that meet other faults.

// Fault: a client with an outdated list moves the servers back to it. Promise: that is a move like
// any other, and waits for leases under the current list.
TEST_F(Moving, AMoveBackWaitsForCurrentLeases) {
  const sim::Server d;
  const std::string cd = c.address() + "," + d.address();
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "key").try_lock());
  ASSERT_EQ(move(ab, cd), mcl::Moved::moved);
  mcl::Lock one(mcl::MemcachedClient(cd), "key", {.timeout = 1min, .renew = false});
  ASSERT_TRUE(one.try_lock());
  ASSERT_EQ(move(ab, ab), mcl::Moved::moved);
  EXPECT_FALSE(one.owns_lock());  // the move has waited for its lease
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "key").try_lock());
}

// Fault: the only server has lost its own item. Promise: a move waits for leases that may still
// run.
TEST_F(Moving, AMoveWaitsForAForgetfulServersLeases) {
  const mcl::MemcachedClient client(a.address());
  mcl::Lock one(client, "key", {.renew = false});
  ASSERT_TRUE(one.try_lock());
  ASSERT_EQ(a.ask("delete memcachedlock:^server"), "DELETED\r\n");
  ASSERT_EQ(mcl::move_servers(client, ab), mcl::Moved::moved);
  EXPECT_FALSE(one.owns_lock());
}

// Fault: a server of the old list has restarted, and the move makes its item. Promise: strict
// acquires wait there for leases from before the restart.
TEST_F(Moving, AnItemThatTheMoverMakesForAnOldServerIsGuarded) {
  const mcl::MemcachedClient client(ab);
  EXPECT_TRUE(mcl::Lock(client, "key", {.timeout = 1h}).try_lock());
  a.restart();
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  EXPECT_EQ(item(c).find(" 0 "), item(c).rfind(" 0 "));
  const mcl::MemcachedClient fresh(ab);
  int acquired_keys = 0;
  for (int i = 0; i < keys; ++i) {
    if (fresh.server_of(key(i)).to_string() != a.address()) continue;
    mcl::Lock lock(fresh, key(i), {.restart_guard = mcl::RestartGuard::strict});
    if (lock.try_lock()) ++acquired_keys;
  }
  EXPECT_EQ(acquired_keys, 0);
}

// Fault: a list of one server is replaced by a list of one other server. Promise: clients do not
// mistake one server for the other.
TEST_F(Moving, OneServerMayFollowAnother) {
  const mcl::MemcachedClient client(a.address());
  mcl::Lock lock(client, "key", {.renew = true});
  lock.lock();
  ASSERT_EQ(move(a.address(), c.address()), mcl::Moved::moved);
  a.stop();
  sim::sleep(1min);
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(c.address()), "key").try_lock());
  a.start();  // it has no items, and must not grant the lock
  mcl::Lock other(client, "key");
  EXPECT_FALSE(other.try_lock());
}

// Promise: a move that has begun can be taken back, even if the new server has died.
TEST_F(Moving, AMoveThatHasBegunCanBeTakenBack) {
  const std::string moving = moving_key(ab, abc);
  const mcl::MemcachedClient client(ab);
  mcl::Lock one(client, moving, {.renew = true});
  ASSERT_TRUE(one.try_lock());
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  sim::await([&] { return !c.get("memcachedlock:" + moving).empty(); });
  c.stop();
  ASSERT_EQ(move(ab, ab, {.gone = mcl::parse_servers(c.address())}), mcl::Moved::moved);
  sim::sleep(1min);  // longer than a lease, so that a loss would show
  EXPECT_TRUE(one.owns_lock());
  const auto token = one.fencing_token();
  EXPECT_EQ(one.release(), mcl::Release::released);
  mcl::Lock next(client, moving);
  EXPECT_TRUE(next.try_lock());
  EXPECT_GT(next.fencing_token(), token);
}

// Fault: a move fails in its last step, and the only server that knows of this step loses its
// memory. Promise: the way back waits for the leases that have begun since.
TEST_F(Moving, AMoveIsNotTakenBackWhileLeasesOfItsLastStepRun) {
  sim::Server& first = a.address() < b.address() ? a : b;  // the mover writes to it first
  sim::Server& second = &first == &a ? b : a;
  const std::string moving = moving_key(ab, first.address());
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "key").try_lock());
  mcl::MoveOptions options;
  options.progress = [&](const mcl::MoveProgress& progress) {
    if (progress.step == mcl::MoveProgress::Step::finish) second.pause();
  };
  EXPECT_THROW((void)move(ab, first.address(), options), mcl::Unavailable);
  // It does not come back after the restart.
  mcl::Lock one(mcl::MemcachedClient(first.address()), moving,
                {.renew = false, .restart_guard = mcl::RestartGuard::off});
  ASSERT_TRUE(one.try_lock());
  first.restart();
  if (sim::chance(0.5)) {  // a client has begun to restore the item, and has stalled
    put_item(first, "mcl-server1 ab 5 30000 9 ?*" + first.address() + "," + second.address());
  }
  second.resume();
  ASSERT_EQ(move(ab, ab), mcl::Moved::moved);
  EXPECT_FALSE(one.owns_lock());
}

// Promise: the same for a lock that was held before the move, and that a background thread has
// acquired at the new server too.
TEST_F(Moving, ABrokenLockThatHasMovedIsFreeAtBothServers) {
  const std::string moving = moving_key(ab, abc);
  const auto recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client(ab, {.observer = recorder});
  mcl::Lock dead(client, moving, {.renew = true});
  dead.lock();
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  sim::await([&] { return !c.get("memcachedlock:" + moving).empty(); });
  // An acquire that is still under way would write its entry again. An extension shows its end.
  const int extended = recorder->count(mcl::EventKind::extended);
  sim::await([&] { return recorder->count(mcl::EventKind::extended) > extended; });
  EXPECT_EQ(mcl::break_lock(client, mcl::inspect(client, moving).value()), mcl::Broken::freed);
  EXPECT_TRUE(mcl::Lock(client, moving).try_lock());
}

// Fault: two moves to different lists at once. Promise: one succeeds, and the other is refused.
TEST_F(Moving, TwoAtOnceEndWithOneOfThem) {
  const sim::Server d;
  const std::string abd = ab + "," + d.address();
  EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(ab), "key").try_lock());
  int moved = 0;
  int refused = 0;
  const auto try_to = [&](const std::string& to) {
    try {
      if (move(ab, to) == mcl::Moved::moved) ++moved;
    } catch (const mcl::ServerError&) {
      ++refused;
    }
  };
  {
    const sim::Process one([&] { try_to(abc); });
    const sim::Process other([&] { try_to(abd); });
  }
  EXPECT_EQ(moved, 1);
  EXPECT_EQ(refused, 1);
  EXPECT_NE(item(c).empty(), item(d).empty());  // the refused one has written nothing
}

TEST_F(Moving, TokensRiseForKeysThatStayWhileOthersMove) {
  const sim::Server d;
  const std::string ad = a.address() + "," + d.address();
  std::string staying;  // moves from d to b first, and then stays
  for (int i = 0; staying.empty(); ++i) {
    const auto at = [&](const std::string& list) {
      return mcl::MemcachedClient(list).server_of(key(i)).to_string();
    };
    if (at(ad) == d.address() && at(ab) == b.address() && at(abc) == b.address()) staying = key(i);
  }
  const mcl::MemcachedClient idle(ad);
  EXPECT_TRUE(mcl::Lock(idle, staying).try_lock());
  ASSERT_EQ(move(ad, ab), mcl::Moved::moved);
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  mcl::FencingToken last;
  for (const std::string& list : {ad, ab, abc}) {
    const mcl::MemcachedClient fresh(list);
    mcl::Lock lock(list == ad ? idle : fresh, staying);
    ASSERT_TRUE(lock.try_lock());
    EXPECT_GT(lock.fencing_token(), last);
    last = lock.fencing_token();
  }
}

// Fault: an observer releases a lock when it is notified of the new server list. Promise: nothing
// hangs, because the library holds no mutex meanwhile.
TEST_F(Moving, AnObserverMayReleaseWhenTheListHasMoved) {
  struct Releaser : Recorder {
    void on_event(const mcl::Event& event) override {
      Recorder::on_event(event);
      if (event.kind == mcl::EventKind::servers_moved && lock != nullptr) (void)lock->release();
    }
    mcl::Lock* lock = nullptr;
  };
  const auto observer = std::make_shared<Releaser>();
  const mcl::MemcachedClient client(ab, {.observer = observer});
  mcl::Lock lock(client, moving_key(ab, abc), {.renew = true});
  mcl::Lock other(client, "other", {.renew = true});
  lock.lock();
  other.lock();
  observer->lock = &lock;
  ASSERT_EQ(move(ab, abc), mcl::Moved::moved);
  sim::sleep(1min);
  EXPECT_EQ(observer->count(mcl::EventKind::servers_moved), 1);
  EXPECT_TRUE(other.owns_lock());
  EXPECT_FALSE(lock.owns_lock());
}

// Fault: a lock has moved to another server. Its holder is warned that its lease ends, and works
// on. Promise: nobody else gets the lock before that end.
TEST(MovedLock, IsNotGivenAwayWithinItsLease) {
  const sim::Server from;
  const sim::Server to;
  const mcl::MemcachedClient client(from.address());
  mcl::Lock lock(client, "key", {.renew = true, .max_hold = 100s});
  lock.lock();
  ASSERT_EQ(mcl::move_servers(client, to.address()), mcl::Moved::moved);
  sim::Time acquired{};
  const sim::Process next([&] {
    lock_once(mcl::Lock(mcl::MemcachedClient(to.address()), "key"));
    acquired = sim::now();
  });
  sim::Time end{};
  for (; lock.owns_lock(); sim::sleep(100ms)) end = std::max(end, sim::now() + lock.remaining());
  next.join();
  EXPECT_TRUE(sim::is_within(end, 100s, 100'050ms));
  EXPECT_TRUE(sim::is_within(acquired, end, end + 4'500ms));
}

}  // namespace
}  // namespace agreement_test
