// `list --holder` and `break --holder`: all locks of one process.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <csignal>
#include <fstream>
#include <map>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/key_at.hpp"
#include "support/patient_client.hpp"
#include "support/skip_restart_guard.hpp"

namespace holder_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Outcomes = std::map<std::string, std::string>;

std::string holder_named(pid_t process) {
  std::array<char, 256> host{};
  gethostname(host.data(), host.size() - 1);
  return host.data() + (':' + std::to_string(process));
}

std::string this_process() { return holder_named(getpid()); }

Outcomes outcomes_in(const Ended& ended) {
  Outcomes outcomes;
  const Json result = Json::parse(ended.output);
  for (const Json& lock : result["locks"]) outcomes[lock["key"]] = lock["outcome"];
  return outcomes;
}

using HolderOption = Cli;

/// Three servers that grant majority locks at once.
class MajorityHolder : public Cli {
 protected:
  MajorityHolder() {
    for (const LocalServer* const one : {&server, &second, &third}) skip_restart_guard(*one, all);
  }

  /// Writes the first replica directly, because real readers would avoid a server that lags.
  [[nodiscard]] mcl::LockStatus store_ten_readers(bool are_reserved) const {
    std::string operations;
    for (int index = 0; index < 10; ++index) {
      const std::string id = fmt::format("reader.{}", index);
      operations += entry(id, "s") + (are_reserved ? reservation(id) : "");
    }
    store_replica(0, operations);
    return mcl::inspect(client, key).value_or(mcl::LockStatus{});
  }

  /// Stores a replica of `key` that has these operations.
  void store_replica(int rank, const std::string& operations) const {
    const std::string item = rank == 0 ? key : fmt::format("^{}^{}", rank, key);
    const std::string record = fmt::format("mcl2 {}{}", end_time, operations);
    for (const LocalServer* const one : {&server, &second, &third}) {
      if ((rank == 0) == (one == &server))
        (void)one->ask(
            fmt::format("set memcachedlock:{} 0 0 {}\r\n{}", item, record.size(), record));
    }
  }
  /// Returns the operation that adds an entry of process 1 on the host `box`.
  [[nodiscard]] std::string entry(const std::string& id, const std::string& capacity) const {
    return fmt::format(" +{}:{}:3600000:{}:0:1:-:-@box:1:1!", id, capacity, end_time);
  }
  [[nodiscard]] std::string reservation(const std::string& id) const {
    return fmt::format(" %{}:0:{}", id, end_time);
  }

  /// Counts the reads of reserving_holders(), plus any that background threads send meanwhile.
  [[nodiscard]] long count_reads_at_second(const mcl::LockStatus& status) const {
    const long reads_before = second.counted({"cmd_get"});
    (void)mcl::reserving_holders(client, status);
    return second.counted({"cmd_get"}) - reads_before;
  }

  LocalServer second;
  LocalServer third;
  const std::string all = server.address() + "," + second.address() + "," + third.address();
  const mcl::MemcachedClient client = patient_client(all);
  const std::string key = key_at(client, server.address());
  const long end_time = server.counted({"time"}) + 3600;
};

TEST_F(HolderOption, FreesTheLocksOfOneProcessInAllScopes) {
  const auto client = patient_client(server.address());
  const std::string long_key(500, 'k');
  mcl::LockSet plain(client, {"a", "-b", long_key}, {.timeout = 1h});
  mcl::Lock scoped(client, "a", {.timeout = 1h, .scope = "s"});
  mcl::Lock reader(client, "read", {.timeout = 1h, .mode = mcl::Mode::shared});
  mcl::Lock slot(client, "slots", {.timeout = 1h, .slots = 2});
  mcl::Lock job(client, "job", {.timeout = 1h, .at_least = 1h});
  const Program other_reader(line({"run", "read", "--shared", "-c", wait_for(file("go"))}));
  const Program other_slot(line({"run", "slots", "--slots", "2", "-c", wait_for(file("go"))}));
  const Program other_writer(line({"run", "other", "-c", wait_for(file("go"))}));
  for (const char* const key : {"read", "slots", "other"}) holder_of(key);
  plain.lock(), scoped.lock(), reader.lock(), slot.lock(), job.lock();
  ASSERT_EQ(job.release(), mcl::Release::released);

  EXPECT_EQ(Json::parse(run({"list", "--holder", this_process(), "--json"}).output).size(), 7U);
  EXPECT_EQ(run({"list", "--holder", this_process(), "--scope", "s", "--names"}).output, "a\n");
  EXPECT_EQ(run({"break", "--holder", this_process()}).status, 64);  // There is no terminal.
  ASSERT_TRUE(plain.extend());

  const Ended broken = run({"break", "--holder", this_process(), "--yes"});
  EXPECT_EQ(broken.status, 0) << broken.errors;
  EXPECT_TRUE(contains(broken.output, "freed s^a\n")) << broken.output;
  EXPECT_TRUE(contains(broken.output, "job stays reserved")) << broken.output;
  EXPECT_FALSE(scoped.extend() || reader.extend() || slot.extend());
  for (const std::string& key : plain.keys()) EXPECT_FALSE(mcl::inspect(client, key));
  EXPECT_EQ(inspect("read")["holders"][0]["pid"], other_reader.pid());
  EXPECT_EQ(inspect("slots")["holders"][0]["pid"], other_slot.pid());
  EXPECT_EQ(inspect("other")["holders"][0]["pid"], other_writer.pid());

  // Only the reservation is left, so there is nothing to confirm.
  const Ended again = run({"break", "--holder", this_process(), "--json"});
  EXPECT_EQ(again.status, 1);
  EXPECT_EQ(outcomes_in(again), (Outcomes{{"job", "reserved"}}));
  std::ofstream(file("go")).put('\n');
}

TEST_F(HolderOption, RecognizesReservationsInEverySlotOfASemaphore) {
  const auto client = patient_client(server.address());
  const Program first_holder(line({"run", "reserved", "--slots", "2", "-c", wait_for(file("go"))}));
  holder_of("reserved");
  mcl::Lock reserved(client, "reserved", {.timeout = 1h, .slots = 2, .at_least = 1h});
  reserved.lock();
  ASSERT_EQ(reserved.release(), mcl::Release::released);
  ASSERT_EQ(run({"run", "held", "--slots", "2", "--at-least", "1h", "--", "true"}).status, 0);
  mcl::Lock held(client, "held", {.timeout = 1h, .slots = 2});
  held.lock();

  const Json listed = Json::parse(run({"list", "--holder", this_process(), "--json"}).output);
  ASSERT_EQ(listed.size(), 2U);
  EXPECT_EQ(listed[0]["state"], "held") << listed;
  EXPECT_EQ(listed[1]["state"], "reserved") << listed;
  EXPECT_NE(listed[0]["holders"][0]["pid"], getpid()) << "the lock's fields describe another holder";
  const Ended ended = run({"break", "--holder", this_process(), "--yes", "--json"});
  EXPECT_EQ(outcomes_in(ended), (Outcomes{{"held", "freed"}, {"reserved", "reserved"}}));
  EXPECT_EQ(inspect("reserved")["holders"].size(), 2U);
  EXPECT_EQ(inspect("held")["holders"].size(), 1U);
}

TEST_F(HolderOption, KeepsAReservationOfAProcessThatAlsoHoldsASlot) {
  const auto client = patient_client(server.address());
  mcl::Lock held(client, "jobs", {.timeout = 1h, .slots = 2});
  mcl::Lock reserved(client, "jobs", {.timeout = 1h, .slots = 2, .at_least = 1h});
  held.lock(), reserved.lock();
  ASSERT_EQ(reserved.release(), mcl::Release::released);

  EXPECT_EQ(run({"break", "--holder", this_process(), "--yes"}).status, 0);
  EXPECT_FALSE(held.extend());
  EXPECT_EQ(inspect("jobs")["state"], "reserved");
}

TEST_F(HolderOption, ExplainsABadArgumentAndAHolderWithoutLocks) {
  for (const char* const text :
       {"", "host", "12", ":12", "host:", "host:0", "host:-1", "host:12x", "host:99999999999"}) {
    for (const char* const command : {"list", "break"}) {
      const Ended ended = run({command, "--holder", text});
      EXPECT_EQ(ended.status, 64) << text;
      EXPECT_TRUE(contains(ended.errors, "write HOST:PID")) << ended.errors;
    }
  }
  EXPECT_TRUE(contains(run({"break", "key", "--holder", "host:1"}).errors, "not both"));
  EXPECT_TRUE(contains(run({"break"}).errors, "KEY is required"));

  mcl::Lock lock(patient_client(server.address()), "key");
  lock.lock();
  const std::string other_host = "other:" + std::to_string(getpid());
  const Ended listed = run({"list", "--holder", other_host});
  const Ended broken = run({"break", "--holder", other_host});
  EXPECT_TRUE(
      contains(run({"list", "--holder", this_process(), "--scope", "s"}).errors, "omit --scope"));
  EXPECT_EQ(listed.status, 0);
  EXPECT_EQ(broken.status, 1);
  for (const Ended& ended : {listed, broken}) {
    EXPECT_EQ(ended.output, "");
    EXPECT_TRUE(contains(ended.errors, other_host + " holds no locks")) << ended.errors;
  }
}

TEST_F(HolderOption, FreesWhatItCanIfAServerIsDown) {
  LocalServer second;
  const std::string both = server.address() + "," + second.address();
  const auto client = patient_client(both);
  const std::string reachable = key_at(client, server.address());
  mcl::LockSet set(client, {reachable, key_at(client, second.address())}, {.timeout = 1h});
  set.lock();
  second.stop();

  const Ended ended = run_at(both, {"break", "--holder", this_process(), "--yes", "--json"});
  EXPECT_EQ(ended.status, 69);
  EXPECT_EQ(outcomes_in(ended), (Outcomes{{reachable, "freed"}}));
  EXPECT_EQ(Json::parse(ended.output)["complete"], false);
  EXPECT_TRUE(contains(ended.errors, second.address())) << ended.errors;
  EXPECT_TRUE(contains(ended.errors, "may still hold locks")) << ended.errors;
  EXPECT_TRUE(contains(run_at(both, {"list", "--holder", this_process()}).errors, "is incomplete"));
}

TEST_F(HolderOption, StopsInspectingLocksAtTheTimeLimit) {
  const LocalServer second;
  FaultProxy proxy(server.port());
  const std::string both = proxy.address() + "," + second.address();
  std::vector<std::string> keys;
  keys.reserve(1000);
  for (int index = 0; index < 1000; ++index) keys.push_back("orders/" + std::to_string(index));
  mcl::LockSet set(patient_client(both), keys, {.timeout = 1h});
  set.lock();
  // A listing reads many keys at once, so only the inspection of each lock becomes slow.
  proxy.follow([](const std::string& request) {
    const std::size_t first_key = request.find("orders/");
    if (first_key != std::string::npos && first_key == request.rfind("orders/"))
      std::this_thread::sleep_for(400ms);
    return std::string();
  });

  const Ended ended = run_at(both, {"list", "--holder", "other:1", "--within", "6s"});
  EXPECT_EQ(ended.status, 69);
  EXPECT_TRUE(contains(ended.errors, "before all locks were inspected")) << ended.errors;
  proxy.follow(nullptr);
}

TEST_F(MajorityHolder, FreesScopedMajorityLocksWhileAServerIsDown) {
  std::vector<std::string> keys;
  for (int index = 0; index < 20; ++index) keys.push_back("orders/" + std::to_string(index));
  mcl::LockSet set(client, keys, {.timeout = 1h, .scope = "shop", .majority = true});
  set.lock();
  third.stop();

  const Ended ended = run_at(all, {"break", "--holder", this_process(), "--yes", "--json"});
  EXPECT_EQ(ended.status, 69);
  const Outcomes outcomes = outcomes_in(ended);
  EXPECT_EQ(std::ranges::count(outcomes, "freed", &Outcomes::value_type::second), 20)
      << ended.errors;
}

TEST_F(HolderOption, FreesLocksOnTheNodeThatAProxyHasChosen) {
  const LocalServer second;
  const std::string nodes = server.address() + "," + second.address();
  const std::string key = key_at(patient_client(nodes), second.address());
  mcl::Lock lock(patient_client(server.address(), {.best_effort = true}), key, {.timeout = 1h});
  lock.lock();

  const Ended ended = run_at(nodes, {"break", "--holder", this_process(), "--yes", "--json"});
  EXPECT_EQ(outcomes_in(ended), (Outcomes{{key, "freed"}})) << ended.errors;
  EXPECT_FALSE(lock.extend());
}

TEST_F(HolderOption, FreesLocksBehindAProxyWhileAnotherNodeIsDown) {
  LocalServer second;
  const std::string nodes = server.address() + "," + second.address();
  const std::string key = key_at(patient_client(nodes), second.address());
  mcl::Lock lock(patient_client(server.address(), {.best_effort = true}), key, {.timeout = 1h});
  lock.lock();
  second.stop();

  const Ended ended = run_at(nodes, {"break", "--holder", this_process(), "--yes", "--json"});
  EXPECT_EQ(outcomes_in(ended), (Outcomes{{key, "freed"}})) << ended.errors;
  EXPECT_FALSE(lock.extend());
}

TEST_F(MajorityHolder, FindsAMajorityHolderThatLacksTheFirstReplica) {
  Program holder(
      command_line(all, {"run", key, "--majority", "--lease", "1h", "-c", "echo up; sleep 300"}));
  ASSERT_TRUE(holder.says("up"));
  const std::string third_replica = "memcachedlock:^2^" + key;
  ASSERT_TRUE(
      eventually([&] { return !(second.get(third_replica) + third.get(third_replica)).empty(); }));
  holder.signal(SIGSTOP);
  (void)server.ask("delete memcachedlock:" + key);

  // A waiter keeps the first replica for only 500 ms, so new ones keep arriving.
  std::atomic<int> acquired_count = 0;
  std::vector<std::jthread> waiters;
  for (int index = 0; index < 2; ++index) {
    waiters.emplace_back([&](const std::stop_token& stop) {
      mcl::MajorityLock lock(client, key, {.timeout = 1h});
      while (!stop.stop_requested() && !lock.try_lock_for(400ms)) {
      }
      if (lock.owns_lock()) ++acquired_count;
    });
  }
  const std::string frozen = holder_named(holder.pid());
  const auto is_listed_with_waiter = [&] {
    const Json locks = Json::parse(run_at(all, {"list", "--json"}).output);
    return locks.size() == 1 && locks[0]["holders"][0]["pid"] == getpid();
  };
  ASSERT_TRUE(eventually(is_listed_with_waiter));
  // Even two listings can miss a lock whose first replica keeps changing hands.
  Ended ended;
  EXPECT_TRUE(eventually([&] {
    ended = run_at(all, {"list", "--holder", frozen, "--names"});
    return !ended.output.empty();
  }));
  EXPECT_EQ(ended.output, key + "\n");

  EXPECT_EQ(acquired_count, 0);
  EXPECT_TRUE(eventually([&] {
    ended = run_at(all, {"break", "--holder", frozen, "--yes", "--json"});
    return !outcomes_in(ended).empty();
  }));
  EXPECT_EQ(outcomes_in(ended), (Outcomes{{key, "freed"}})) << ended.errors;
  EXPECT_TRUE(eventually([&] { return acquired_count == 2; }));
}

TEST_F(MajorityHolder, RecognizesAReservationThatLacksTheFirstReplica) {
  ASSERT_EQ(run_at(all, {"run", key, "--majority", "--at-least", "1h", "--", "true"}).status, 0);
  (void)server.ask("delete memcachedlock:" + key);

  const mcl::LockStatus status = mcl::inspect(client, key).value_or(mcl::LockStatus{});
  EXPECT_NE(status.server, server.address());
  EXPECT_EQ(mcl::reserving_holders(client, status), status.holders);
}

TEST_F(MajorityHolder, ReadsAnotherReplicaOnceHoweverManyEntriesALockHas) {
  const mcl::LockStatus status = store_ten_readers(/*are_reserved=*/false);
  ASSERT_EQ(status.holders.size(), 10U);

  EXPECT_TRUE(mcl::reserving_holders(client, status).empty());
  EXPECT_TRUE(eventually([&] { return count_reads_at_second(status) == 1; }));
}

TEST_F(MajorityHolder, ReadsNoOtherServerIfAllEntriesAreReserved) {
  const mcl::LockStatus status = store_ten_readers(/*are_reserved=*/true);

  EXPECT_EQ(mcl::reserving_holders(client, status).size(), 10U);
  EXPECT_TRUE(eventually([&] { return count_reads_at_second(status) == 0; }));
}

TEST_F(MajorityHolder, ReadsNoOtherServerForAPlainLock) {
  mcl::Lock lock(client, key, {.timeout = 1h});
  lock.lock();
  const mcl::LockStatus status = mcl::inspect(client, key).value_or(mcl::LockStatus{});

  EXPECT_TRUE(eventually([&] { return count_reads_at_second(status) == 0; }));
}

TEST_F(HolderOption, LooksForReservationsWhileAServerRejectsCommands) {
  const LocalServer second;
  const LocalServer third;
  FaultProxy proxy(third.port());
  const std::string all = server.address() + "," + second.address() + "," + proxy.address();
  for (const LocalServer* const one : {&std::as_const(server), &second, &third})
    skip_restart_guard(*one, all);
  const auto client = patient_client(all);
  const std::string key = key_at(client, server.address());
  mcl::MajorityLock lock(client, key, {.timeout = 1h});
  lock.lock();
  const mcl::LockStatus status = mcl::inspect(client, key).value_or(mcl::LockStatus{});

  proxy.arm({.fault = FaultProxy::Fault::garbage, .text = "CLIENT_ERROR unauthenticated\r\n"});
  EXPECT_TRUE(mcl::reserving_holders(patient_client(all), status).empty());
  proxy.heal();
}

TEST_F(MajorityHolder, KeepsAReservationThatTheFirstServerHasMissed) {
  Program job(command_line(all, {"run", key, "--majority", "--lease", "1h", "--at-least", "1h",
                                 "-c", "echo up; " + wait_for(file("go"))}));
  ASSERT_TRUE(job.says("up"));
  const std::string holder = holder_named(job.pid());
  const std::string held = server.get("memcachedlock:" + key);
  std::ofstream(file("go")).close();
  ASSERT_EQ(job.wait().status, 0);
  (void)server.ask("set memcachedlock:" + key + " 0 0 " + std::to_string(held.size()) + "\r\n" +
                   held);

  const Ended ended = run_at(all, {"break", "--holder", holder, "--yes", "--json"});
  EXPECT_EQ(outcomes_in(ended), (Outcomes{{key, "reserved"}})) << ended.errors;
}

TEST_F(Terminal, BreakDoesNotReportOneReplicaAsAFreedLock) {
  FaultProxy first(server.port());
  const LocalServer second;
  const LocalServer third;
  const std::string all = first.address() + "," + second.address() + "," + third.address();
  for (const LocalServer* const one : {&std::as_const(server), &second, &third})
    skip_restart_guard(*one, all);
  const auto client = patient_client(all);
  mcl::MajorityLock lock(client, key_at(client, first.address()), {.timeout = 1h});
  lock.lock();

  shell.type(MEMCACHEDLOCK_PROGRAM " --request-timeout 5s --servers " + all + " break --holder " +
             this_process() + "; echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("[y/N]"));
  // Only the first request about the lock is lost, so a second attempt would succeed.
  std::atomic<bool> has_lost_request = false;
  first.follow([&](std::string& request) {
    if (contains(request, "^1^") && !has_lost_request.exchange(true)) request.clear();
    return std::string();
  });
  shell.type("y\n");
  EXPECT_TRUE(shell.says("status=69")) << shell.output();
  EXPECT_TRUE(contains(shell.output(), "could not be freed")) << shell.output();
  first.follow(nullptr);
}

TEST_F(Terminal, BreakShowsAllLocksOfAHolderAndAsksOnce) {
  const auto client = patient_client(server.address());
  mcl::LockSet set(client, {"first", "second"}, {.timeout = 1h});
  mcl::Lock released(client, "released", {.timeout = 1h});
  mcl::Lock job(client, "job", {.timeout = 1h, .at_least = 1h});
  set.lock(), released.lock(), job.lock();
  shell.type("$P inspect first\n");
  ASSERT_TRUE(shell.says("list --holder " + this_process()));

  const std::string command = "$P break --holder " + this_process() + "; echo sta''tus=$?\n";
  shell.type(command);
  ASSERT_TRUE(shell.says("Break 4 locks of " + this_process() + "? [y/N]"));
  EXPECT_TRUE(contains(shell.output(), "second")) << shell.output();
  EXPECT_TRUE(contains(shell.output(), "Kill the holder first")) << shell.output();
  shell.type("n\n");
  ASSERT_TRUE(shell.says("status=1"));
  EXPECT_TRUE(set.extend());

  const std::size_t start = shell.output().size();
  shell.type(command);
  ASSERT_TRUE(shell.says_after(start, "[y/N]"));
  ASSERT_EQ(job.release(), mcl::Release::released);
  ASSERT_EQ(released.release(), mcl::Release::released);
  released.lock();
  shell.type("y\n");
  ASSERT_TRUE(shell.says("status=0"));
  EXPECT_TRUE(contains(shell.output(), "released is no longer held by")) << shell.output();
  EXPECT_TRUE(released.extend());
  EXPECT_EQ(inspect("job")["state"], "reserved");
  EXPECT_TRUE(inspect("first").is_null() && inspect("second").is_null());
}

TEST_F(HolderOption, AcceptsTheHolderAsWarningsAndInspectShowIt) {
  mcl::Lock lock(patient_client(server.address()), "key");
  lock.lock();
  EXPECT_EQ(run({"list", "--names", "--holder", this_process() + ":17"}).output, "key\n");
  EXPECT_TRUE(contains(run({"inspect", "key"}).output, '(' + this_process() + ')'));
}

TEST_F(HolderOption, ChangesNothingIfTwoProcessesHaveTheName) {
  const long end = server.counted({"time"}) + 3600;
  for (const char* const name : {"crashed", "successor"}) {
    const std::string record =
        fmt::format("mcl2 {0} +{1}.1:x:3600000:{0}:0:1:-:-@box:1:1", end, name);
    (void)server.ask(
        fmt::format("set memcachedlock:of-{} 0 0 {}\r\n{}", name, record.size(), record));
  }

  const Ended ended = run({"break", "--holder", "box:1", "--yes", "--json"});
  EXPECT_EQ(ended.status, 1);
  EXPECT_EQ(outcomes_in(ended),
            (Outcomes{{"of-crashed", "canceled"}, {"of-successor", "canceled"}}));
  for (const char* const part : {"of-crashed", "of-successor", "2 processes", "break KEY"})
    EXPECT_TRUE(contains(ended.errors, part)) << ended.errors;
  EXPECT_FALSE(inspect("of-successor").is_null());
}

TEST_F(HolderOption, ShowsEachNamesakeInItsOwnTable) {
  const long end = server.counted({"time"}) + 3600;
  std::string record = fmt::format("mcl2 {0} +other.1:s:3600000:{0}:0:1:-:-@bystander:1:1", end);
  for (const char* const name : {"crashed", "successor"})
    record += fmt::format(" +{1}.1:s:3600000:{0}:0:1:-:-@box:1:1", end, name);
  (void)server.ask(fmt::format("set memcachedlock:shared 0 0 {}\r\n{}", record.size(), record));

  const Ended ended = run({"break", "--holder", "box:1", "--yes"});
  EXPECT_TRUE(contains(ended.errors, "box:1 and 2 more")) << ended.errors;
  EXPECT_FALSE(contains(ended.errors, "bystander")) << ended.errors;
}

TEST_F(MajorityHolder, LeavesTheReplicasOfASuccessorWithTheSameName) {
  store_replica(0, entry("crashed.1", "x"));
  store_replica(1, entry("successor.1", "x"));

  EXPECT_EQ(run_at(all, {"break", key, "--yes"}).status, 0);
  const mcl::LockStatus status = mcl::inspect(client, key).value_or(mcl::LockStatus{});
  ASSERT_EQ(status.holders.size(), 1U);
  EXPECT_EQ(status.holders[0].acquisition_id(), "successor.1");
}

TEST_F(MajorityHolder, DoesNotTakeAWaiterForAReservation) {
  store_replica(0, entry("other.1", "x") + entry("own.1", "x"));
  store_replica(1, entry("own.2", "x") + reservation("own.2"));

  const mcl::LockStatus status = mcl::inspect(client, key).value_or(mcl::LockStatus{});
  ASSERT_EQ(status.server, server.address());
  EXPECT_TRUE(mcl::reserving_holders(client, status).empty());
}

TEST_F(MajorityHolder, FreesAHoldBesideAReservationOfTheSameProcess) {
  for (const int rank : {0, 1}) {
    const std::string done = fmt::format("own.1{}", rank);
    store_replica(rank,
                  entry(done, "s") + reservation(done) + entry(fmt::format("own.2{}", rank), "s"));
  }

  const Ended ended = run_at(all, {"break", "--holder", "box:1", "--yes", "--json"});
  EXPECT_EQ(outcomes_in(ended), (Outcomes{{key, "freed"}})) << ended.errors;
  for (const char* const reserved_id : {"own.10", "own.11"}) {
    const mcl::LockStatus status = mcl::inspect(client, key).value_or(mcl::LockStatus{});
    ASSERT_EQ(status.holders.size(), 1U);
    EXPECT_EQ(status.holders[0].acquisition_id(), reserved_id);
    (void)server.ask("delete memcachedlock:" + key);
  }
}

}  // namespace
}  // namespace holder_test
