// All clients must lock a key at the same servers, also while the server list changes.
#include <gtest/gtest.h>

#include <algorithm>
#include <atomic>
#include <filesystem>
#include <memory>
#include <optional>
#include <stop_token>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/move_servers.hpp"
#include "support/local_server.hpp"
#include "support/message_of.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace agreement_test {
namespace {

constexpr int keys = 300;

std::string key(int number) { return "key" + std::to_string(number); }

std::string alias(const LocalServer& server) {
  return "localhost:" + std::to_string(server.port());
}

std::string item(const LocalServer& server) { return server.get("memcachedlock:^server"); }

/// The server list in a server's own item, which is its last word.
std::string lists(const LocalServer& server) {
  const std::string text = item(server);
  return text.substr(text.rfind(' ') + 1);
}

void put_item(const LocalServer& server, const std::string& text) {
  ASSERT_EQ(
      server.ask("set memcachedlock:^server 0 0 " + std::to_string(text.size()) + "\r\n" + text),
      "STORED\r\n");
}

class Agreement : public testing::Test {
 protected:
  /// Locks all keys with this server list.
  void hold_all(const std::string& list) {
    holder.emplace(patient_client(list));
    for (int i = 0; i < keys; ++i) {
      held.push_back(std::make_unique<mcl::Lock>(*holder, key(i), mcl::LockOptions{.timeout = 1h}));
      held.back()->lock();
    }
  }
  struct Outcome {
    int granted = 0;
    int refused = 0;
    int differ = 0;
  };
  static Outcome try_all(const std::string& list) {
    Outcome outcome;
    const auto client = patient_client(list);
    for (int i = 0; i < keys; ++i) {
      mcl::Lock lock(client, key(i));
      try {
        ++(lock.try_lock() ? outcome.granted : outcome.refused);
      } catch (const mcl::ServersDiffer&) {
        ++outcome.differ;
      }
    }
    return outcome;
  }
  void expect_all_differ(const std::string& list) {
    SCOPED_TRACE(list);
    const Outcome outcome = try_all(list);
    EXPECT_EQ(outcome.granted, 0);
    EXPECT_EQ(outcome.differ, keys);
  }
  void expect_all_agree(const std::string& list) {
    SCOPED_TRACE(list);
    const Outcome outcome = try_all(list);
    EXPECT_EQ(outcome.granted, 0);
    EXPECT_EQ(outcome.refused, keys);
  }

  LocalServer a;
  LocalServer b;
  LocalServer c;
  std::string ab = a.address() + "," + b.address();
  std::string abc = ab + "," + c.address();
  std::optional<mcl::MemcachedClient> holder;
  std::vector<std::unique_ptr<mcl::Lock>> held;
};

// Fault: clients of one memcached have different server lists. Promise: the second client gets an
// error for each key, and never holds a lock beside the first.
TEST_F(Agreement, AnotherServerListFailsForEachKey) {
  hold_all(ab);
  expect_all_differ(abc);
  expect_all_differ(a.address());
  expect_all_differ(a.address() + "," + c.address());
  expect_all_differ(alias(a) + "," + b.address());
  expect_all_differ(alias(a) + "," + alias(b));
  expect_all_differ(alias(a));
  EXPECT_EQ(item(c), "");  // a refused list leaves no item
}

TEST_F(Agreement, TheSameListIsAnyWayToWriteIt) {
  hold_all(ab);
  expect_all_agree(b.address() + "," + a.address());
  expect_all_agree("  " + b.address() + " , " + a.address() + " ");
}

TEST_F(Agreement, CaseDoesNotMatter) {
  hold_all(alias(a) + "," + b.address());
  expect_all_agree("LOCALHOST:" + std::to_string(a.port()) + "," + b.address());
}

TEST_F(Agreement, OneServerAloneMayHaveTwoNames) {
  hold_all(a.address());
  expect_all_agree(alias(a));
}

TEST_F(Agreement, ASocketAloneMayHaveTwoNames) {
  const LocalServer local({}, LocalServer::Listen::unix_socket);
  const std::string other = local.address() + "-too";
  std::filesystem::create_symlink(local.address(), other);
  hold_all(local.address());
  expect_all_agree(other);
  expect_all_differ(other + "," + a.address());
}

TEST_F(Agreement, AListMayNotNameAServerTwice) {
  const auto client = patient_client(a.address() + "," + alias(a));
  mcl::Lock lock(client, "key");
  EXPECT_THROW((void)lock.try_lock(), mcl::ServersDiffer);
}

TEST_F(Agreement, EachServerKnowsTheListAndWhichItIs) {
  hold_all(ab);
  const auto with_mark = [&](const LocalServer& marked) {
    std::vector<std::string> names{a.address(), b.address()};
    std::sort(names.begin(), names.end());
    for (std::string& name : names) {
      if (name == marked.address()) name.insert(0, "*");
    }
    return names[0] + "," + names[1];
  };
  EXPECT_EQ(lists(a), with_mark(a));
  EXPECT_EQ(lists(b), with_mark(b));
}

TEST_F(Agreement, TheErrorNamesBothListsAndTheWayOut) {
  hold_all(ab);
  const auto client = patient_client(abc);
  mcl::Lock lock(client, "key");
  try {
    lock.lock();
    FAIL() << "the acquire did not throw";
  } catch (const mcl::ServersDiffer& error) {
    const std::string said = error.what();
    EXPECT_NE(said.find(error.ours()), std::string::npos) << said;
    EXPECT_NE(said.find(error.theirs()), std::string::npos) << said;
    EXPECT_NE(said.find("memcachedlock --servers " + error.ours() + " servers show"),
              std::string::npos)
        << said;
    EXPECT_NE(said.find(error.server()), std::string::npos) << said;
    EXPECT_EQ(error.key(), "key");
    EXPECT_EQ(std::count(error.ours().begin(), error.ours().end(), ','), 2);
    EXPECT_EQ(std::count(error.theirs().begin(), error.theirs().end(), ','), 1);
  }
}

// Promise: a wrong server list is no outage, so no work runs without the lock.
TEST_F(Agreement, AWrongListNeverRunsWorkUnlocked) {
  hold_all(ab);
  const auto recorder = std::make_shared<Recorder>();
  const auto client = patient_client(abc, {.observer = recorder});
  int runs = 0;
  const auto write = mcl::with_zlock<std::runtime_error>(
      client, [](int number) { return key(number); }, [&](int) { ++runs; });
  EXPECT_THROW(write(1), mcl::ServersDiffer);
  mcl::Lock lock(client, key(2), {.on_unavailable = mcl::OnUnavailable::proceed});
  EXPECT_THROW(lock.lock(), mcl::ServersDiffer);
  EXPECT_EQ(runs, 0);
  EXPECT_EQ(recorder->count(mcl::EventKind::servers_differ), 2);
  EXPECT_EQ(recorder->count(mcl::EventKind::proceeded_unlocked), 0);
  EXPECT_EQ(recorder->count(mcl::EventKind::given_up), 2);
}

// Promise: a new list needs all of its servers once, and the error names the one that is missing.
TEST_F(Agreement, ANewListNeedsAllOfItsServersOnce) {
  b.stop();
  const auto client = patient_client(ab);
  for (int i = 0; i < 8; ++i) {
    mcl::Lock lock(client, key(i));
    const std::string said = message_of<mcl::Unavailable>([&] { (void)lock.try_lock(); });
    EXPECT_NE(said.find(b.address()), std::string::npos) << said;
  }
  b.start();
  mcl::Lock lock(client, "key");
  EXPECT_TRUE(lock.try_lock());
}

// Promise: once a list is in use, a dead server blocks only its own keys.
TEST_F(Agreement, ADeadServerBlocksOnlyItsOwnKeys) {
  hold_all(ab);
  held.clear();
  b.stop();
  const auto client = patient_client(ab, {.restart_window = 0ms});
  int free = 0;
  for (int i = 0; i < keys; ++i) {
    mcl::Lock lock(client, key(i));
    if (client.server_of(key(i)).to_string() == a.address() && lock.try_lock()) ++free;
  }
  EXPECT_GT(free, 50);
}

// Fault: a server loses only its own item, during a move. Promise: a client makes the item again
// with the lists that the other servers have, and with a new ID.
TEST_F(Agreement, ALostItemIsMadeAsTheOthersHaveIt) {
  hold_all(ab);
  held.clear();
  ASSERT_EQ(mcl::move_servers(patient_client(ab), abc, {.part = mcl::MoveOptions::Part::begin}),
            mcl::Moved::begun);
  const std::string before = item(b);
  ASSERT_NE(before.find('>'), std::string::npos);
  ASSERT_EQ(b.ask("delete memcachedlock:^server"), "DELETED\r\n");
  const auto client = patient_client(ab);
  for (int i = 0; i < 20; ++i) {
    mcl::Lock lock(client, key(i), {.restart_guard = mcl::RestartGuard::off});
    EXPECT_TRUE(lock.try_lock());
  }
  EXPECT_EQ(lists(b), before.substr(before.rfind(' ') + 1));
  EXPECT_NE(item(b), before);  // has a new ID
}

// Fault: a server's item has a list that was not confirmed (`?`), because its maker has died.
// Promise: only a client of that list gets a lock, after it has confirmed the list.
TEST_F(Agreement, AnUnconfirmedListGrantsNoLock) {
  std::vector<std::string> names{"*" + a.address(), c.address()};
  if (a.address() > c.address()) std::swap(names[0], names[1]);
  put_item(a, "mcl-server1 ab 5 1000 9 ?" + names[0] + "," + names[1]);
  for (const std::string& list : {a.address(), ab}) {
    const auto client = patient_client(list);
    mcl::Lock lock(client, "key1");
    EXPECT_THROW((void)lock.try_lock(), mcl::ServersDiffer);
  }
  const auto client = patient_client(a.address() + "," + c.address());  // completes that list
  mcl::Lock lock(client, "key1", {.restart_guard = mcl::RestartGuard::off});
  EXPECT_TRUE(lock.try_lock());
  EXPECT_EQ(lists(a).find('?'), std::string::npos);
  EXPECT_EQ(lists(c).find('?'), std::string::npos);
}

// ---- Moves: an operator changes the server list.

class Moving : public Agreement {
 protected:
  static mcl::Moved move(const std::string& from, const std::string& to,
                         mcl::MoveOptions options = {}) {
    return mcl::move_servers(patient_client(from), to, options);
  }
  /// A key whose home server changes with the move.
  static std::string moving_key(const std::string& from, const std::string& to) {
    const auto old = patient_client(from);
    const auto fresh = patient_client(to);
    for (int i = 0;; ++i) {
      if (old.server_of(key(i)) != fresh.server_of(key(i))) return key(i);
    }
  }
};

TEST_F(Moving, AThreadLocksOnMeanwhile) {
  const auto recorder = std::make_shared<Recorder>();
  const auto client = patient_client(ab, {.observer = recorder});
  const std::string moving = moving_key(ab, abc);
  std::atomic<int> rounds{0};
  std::jthread worker([&](const std::stop_token& stop) {
    for (mcl::FencingToken last; !stop.stop_requested(); ++rounds) {
      mcl::Lock lock(client, moving);
      lock.lock();
      EXPECT_GT(lock.fencing_token(), last);
      last = lock.fencing_token();
      EXPECT_EQ(lock.release(), mcl::Release::released);
    }
  });
  const auto works_on = [&] { return eventually([&, end = rounds + 10] { return rounds > end; }); };
  ASSERT_TRUE(works_on());
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  ASSERT_TRUE(works_on());  // so no lease of the old list is left
  ASSERT_EQ(move(ab, abc, {.wait = 0s}), mcl::Moved::moved);
  ASSERT_TRUE(works_on());
  worker = {};
  EXPECT_EQ(recorder->count(mcl::EventKind::servers_moved), 1);
  EXPECT_THROW((void)mcl::Lock(patient_client(ab), moving).try_lock(), mcl::ServersDiffer);
  EXPECT_TRUE(mcl::Lock(patient_client(abc), moving).try_lock());
}

// Promise: a move to unsuitable servers is refused before it writes anything. The error names all
// causes.
TEST_F(Moving, UnsuitableServersAreRefusedBeforeAnyWrite) {
  hold_all(ab);
  const LocalServer no_cas({"-C"});
  c.stop();
  const std::string before = item(a) + item(b);
  const std::string said = message_of<mcl::ServerError>(
      [&] { (void)move(ab, abc + "," + no_cas.address() + "," + alias(a)); });
  EXPECT_NE(said.find(c.address()), std::string::npos) << said;
  EXPECT_NE(said.find(no_cas.address() + " runs without"), std::string::npos) << said;
  EXPECT_NE(said.find("are the same server"), std::string::npos) << said;
  EXPECT_EQ(item(a) + item(b), before);
  EXPECT_EQ(item(no_cas), "");
  EXPECT_THROW((void)move(ab, "a:0"), mcl::InvalidServers);
}

TEST_F(Moving, ASecondMoveIsRefusedWhileOneRuns) {
  hold_all(ab);
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  const std::string said = message_of<mcl::ServerError>([&] { (void)move(ab, a.address()); });
  EXPECT_NE(said.find("moving to \"" + patient_client(abc).servers()[0].to_string()),
            std::string::npos)
      << said;
}

TEST_F(Moving, AnItemThatIsNoneOfOursIsLeftAlone) {
  hold_all(ab);
  put_item(c, "hello");
  const std::string said = message_of<mcl::ServerError>([&] { (void)move(ab, abc); });
  EXPECT_NE(said.find("\"hello\""), std::string::npos) << said;
  EXPECT_EQ(item(c), "hello");
}

TEST_F(Moving, ShowReportsTheStateOfEachServer) {
  hold_all(ab);
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  const auto all = mcl::show_servers(patient_client(ab));
  ASSERT_EQ(all.size(), 3U);
  for (const mcl::ServerState& one : all) {
    EXPECT_EQ(one.problem(), "");
    EXPECT_TRUE(one.in_use && one.confirmed);
    EXPECT_EQ(one.list, all[0].list);
    EXPECT_EQ(std::count(one.next.begin(), one.next.end(), ','), 2);
    EXPECT_EQ(one.id.size(), 16U);
  }
}

// Promise: during a move, break_lock() removes a holder at both of its servers.
TEST_F(Moving, ABrokenLockIsFreeAtBothServers) {
  const std::string moving = moving_key(ab, abc);
  const auto client = patient_client(ab);
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
  ASSERT_EQ(move(ab, abc, {.part = mcl::MoveOptions::Part::begin}), mcl::Moved::begun);
  mcl::Lock dead(client, moving);
  ASSERT_TRUE(dead.try_lock());
  ASSERT_FALSE(c.get("memcachedlock:" + moving).empty());
  EXPECT_EQ(mcl::break_lock(client, mcl::inspect(client, moving).value()), mcl::Broken::freed);
  EXPECT_TRUE(mcl::Lock(client, moving).try_lock());
}

}  // namespace
}  // namespace agreement_test
