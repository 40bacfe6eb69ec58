// `list`: the locks of all servers.
#include <gtest/gtest.h>

#include <algorithm>
#include <deque>
#include <memory>
#include <set>
#include <stop_token>
#include <string>
#include <thread>
#include <vector>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/patient_client.hpp"

namespace list_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

TEST_F(Cli, ListShowsTheLocksOfAllServers) {
  const LocalServer other;
  const std::string both = server.address() + "," + other.address();
  const auto client = patient_client(both);
  std::vector<std::unique_ptr<mcl::Lock>> locks;
  for (int i = 0; i < 20; ++i) {
    locks.push_back(std::make_unique<mcl::Lock>(client, "key" + std::to_string(i),
                                                mcl::LockOptions{.scope = i < 5 ? "a" : ""}));
    locks.back()->lock();
  }
  (void)server.ask("set foreign 0 0 1\r\nx\r\n");
  const Json all = Json::parse(run_at(both, {"list", "--json"}).output);
  EXPECT_EQ(all.size(), 20U);
  std::set<std::string> servers;
  for (const Json& lock : all) servers.insert(lock["server"]);
  EXPECT_EQ(servers.size(), 2U);
  mcl::Lock odd(client, "key", {.scope = "odd scope"});
  odd.lock();
  EXPECT_EQ(Json::parse(run_at(both, {"list", "--json", "--scope", "odd scope"}).output).size(),
            1U);
  const Ended scoped = run_at(both, {"list", "--scope", "a"});
  EXPECT_EQ(std::count(scoped.output.begin(), scoped.output.end(), '\n'), 6);
  EXPECT_NE(scoped.output.find("a^key3"), std::string::npos) << scoped.output;
  EXPECT_EQ(Json::parse(run({"list", "--prefix", "other:", "--json"}).output).size(), 0U);
}

TEST_F(Cli, ListShowsAMajorityLockOnceWithOrWithoutItsFirstReplica) {
  // With several threads, memcached can count a connection after it has served a later one.
  LocalServer first({"-t", "1"});
  const LocalServer second;
  const std::string all = first.address() + "," + second.address();
  const auto client = patient_client(all);
  std::string key = "my job";
  while (client.server_of(key).to_string() != first.address()) key += 's';
  // Copy an ordinary lock's record, because a majority lock would wait for the restart guard.
  mcl::Lock lock(client, key, {.timeout = 1h, .renew = false, .restart_guard = unwatched});
  lock.lock();
  const std::string item = mcl::Key("memcachedlock:", "", key).item();
  const std::string record = first.get(item);
  (void)second.ask("set memcachedlock:^1^" + item.substr(item.find(':') + 1) + " 0 0 " +
                   std::to_string(record.size()) + "\r\n" + record);
  const auto expect_listed_once = [&] {
    const Json locks = Json::parse(run_at(all, {"list", "--json"}).output);
    ASSERT_EQ(locks.size(), 1U);
    EXPECT_EQ(locks[0]["key"], key);
  };
  expect_listed_once();
  (void)first.ask("delete " + item);
  expect_listed_once();

  first.pause();
  const auto began = std::chrono::steady_clock::now();
  EXPECT_EQ(mcl::list_locks(client, mcl::parse_servers(second.address()).front(), 3s).size(), 1U);
  EXPECT_LT(std::chrono::steady_clock::now() - began, client.options().operation_timeout);
  first.resume();
  (void)first.get(item);  // The server accepts the listing's abandoned connection first.
  const long connections = first.counted({"total_connections"});
  (void)mcl::inspect(client, key);
  EXPECT_EQ(first.counted({"total_connections"}), connections + 1);  // that of counted() itself

  first.stop();
  expect_listed_once();
}

TEST_F(Cli, ListDoesNotMistakeTheDigestOfAReplicaForAKey) {
  const LocalServer second;
  const std::string all = server.address() + "," + second.address();
  const auto client = patient_client(all);
  const std::string text(235, 'k');  // fits into an item name, but not with a replica's `^1^`
  mcl::Lock lock(client, text, {.timeout = 1h});
  lock.lock();
  const mcl::Key key("memcachedlock:", "", text);
  const std::string record = server.get(key.item()) + second.get(key.item());
  const std::string store_replica = "set " +
                                    mcl::detail::replica_key(key, "memcachedlock:", 1).item() +
                                    " 0 0 " + std::to_string(record.size()) + "\r\n" + record;
  (void)server.ask(store_replica);
  (void)second.ask(store_replica);

  const Json locks = Json::parse(run_at(all, {"list", "--json"}).output);
  ASSERT_EQ(locks.size(), 1U);
  EXPECT_EQ(locks[0]["key"], text);
}

// Promise: `inspect` and `break` accept what `list` shows. The item of a key with a blank, an
// umlaut or more than 250 bytes is named by a digest.
TEST_F(Cli, WhatListShowsCanBeUsed) {
  const auto client = patient_client(server.address());
  const std::vector<std::pair<std::string, std::string>> keys{
      {"", "my job"},   {"", "K\u00e4se"},     {"", std::string(300, 'x')},
      {"", "a^b"},      {"", "bell\a"},        {"", std::string(1'000, 'x')},
      {"night", "job"}, {"at night", "my job"}};
  for (const auto& [scope, key] : keys) {
    mcl::Lock lock(client, key, {.timeout = 1h, .scope = scope});
    lock.lock();
    const Json all = Json::parse(run({"list", "--json"}).output);
    ASSERT_EQ(all.size(), 1U) << key;
    const std::string shown = all[0]["key"];
    EXPECT_EQ(run({"inspect", shown}).status, 0) << shown;
    EXPECT_EQ(run({"list", "--names", "--scope", scope}).output.empty(), false) << shown;
    EXPECT_EQ(run({"break", shown, "--yes"}).status, 0) << shown;
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  }
}

TEST_F(Cli, ListShowsTheKeyItself) {
  const auto client = patient_client(server.address());
  mcl::Lock job(client, "my job", {.timeout = 1h});
  mcl::Lock cheese(client, "K\u00e4se", {.timeout = 1h, .scope = "at night"});
  job.lock();
  cheese.lock();
  const std::string all = run({"list"}).output;
  EXPECT_NE(all.find("\nmy job "), std::string::npos) << all;
  EXPECT_NE(all.find("\nat night^K\u00e4se "), std::string::npos) << all;
  EXPECT_EQ(run({"list", "--names"}).output, "my job\n");
  EXPECT_EQ(run({"list", "--names", "--scope", "at night"}).output, "K\u00e4se\n");
}

// Fault: one of several servers is down. Promise: `list` shows the locks of the others, and names
// the one that is down.
TEST_F(Cli, ListShowsWhatCanBeAsked) {
  LocalServer down;
  const std::string gone = down.address();
  const std::string both = server.address() + "," + gone;
  std::string key;  // a key of the server that runs
  const auto client = patient_client(both);
  for (int i = 0; key.empty(); ++i) {
    const std::string name = "k" + std::to_string(i);
    if (client.server_of(name).to_string() == server.address()) key = name;
  }
  mcl::Lock other(client, key);
  other.lock();
  down.stop();
  for (const Words& words : {Words{"list"}, Words{"list", "--json"}, Words{"list", "--names"}}) {
    const Ended ended = run_at(both, words);
    EXPECT_EQ(ended.status, 69);
    EXPECT_NE(ended.output.find(key), std::string::npos) << ended.output;
    EXPECT_NE(ended.errors.find(gone), std::string::npos) << ended.errors;
  }
  EXPECT_EQ(run({"list", "--names"}).output.find("^"), std::string::npos);
  server.pause();  // a running one might answer in no time
  const Ended hurried = run({"list", "--within", "0", "--request-timeout", "1s"});
  server.resume();
  EXPECT_NE(hurried.status, 0);
  EXPECT_TRUE(is_one_line(hurried.errors)) << hurried.errors;
}

// Fault: one of two servers hangs. Promise: it does not use up the time of the other.
TEST_F(Cli, ListShowsTheLocksOfAServerBesideOneThatHangs) {
  LocalServer second;
  const std::string both = server.address() + "," + second.address();
  const auto client = patient_client(both);
  const bool is_first = client.servers().front().to_string() == server.address();
  std::string key = "k";
  while (client.server_of(key) != client.servers().back()) key += 'k';
  mcl::Lock held(client, key, {.timeout = 1h});
  held.lock();
  (is_first ? server : second).pause();
  const Ended ended =
      run_at(both, {"list", "--names", "--within", "4s", "--request-timeout", "4s"});
  EXPECT_EQ(ended.status, 69);
  EXPECT_EQ(ended.output, key + '\n');
  EXPECT_TRUE(is_one_line(ended.errors)) << ended.errors;
}

// Promise: `list` needs hardly more than one descriptor for each server that answers.
TEST_F(Cli, ListOfManyServersNeedsFewDescriptors) {
  const std::deque<LocalServer> many(24);
  std::string all = server.address();
  for (const LocalServer& one : many) all += "," + one.address();
  Words words{"sh", "-c", "ulimit -n 44 && exec \"$@\"", "sh"};
  for (const std::string& word : command_line(all, {"list"})) words.push_back(word);
  const Ended ended = Program(words).wait();
  EXPECT_EQ(ended.status, 0) << ended.errors;
}

// Fault: the server hangs. Promise: `list` ends by --within, though a request may take longer.
TEST_F(Cli, ListWaitsNoLongerThanAsked) {
  server.pause();
  const auto began = std::chrono::steady_clock::now();
  EXPECT_EQ(run({"list", "--within", "100ms"}).status, 69);
  EXPECT_LT(std::chrono::steady_clock::now() - began, patience / 2);
}

// Fault: memcached moves items that are used between its lists, while it goes through these.
// Promise: `list` misses no lock that is held all the time.
TEST_F(Cli, ListMissesNoLockThatIsHeldAllTheTime) {
  const auto client = patient_client(server.address());
  constexpr int many = 300;
  std::deque<mcl::Lock> locks;
  for (int i = 0; i < many; ++i) locks.emplace_back(client, "k" + std::to_string(i)).lock();
  std::jthread renews([&](const std::stop_token& stop) {
    while (!stop.stop_requested()) {
      for (mcl::Lock& lock : locks) (void)lock.extend();
    }
  });
  for (int round = 0; round < 20; ++round) {
    EXPECT_EQ(mcl::list_locks(client, client.servers().front()).size(), std::size_t{many});
  }
}

}  // namespace
}  // namespace list_test
