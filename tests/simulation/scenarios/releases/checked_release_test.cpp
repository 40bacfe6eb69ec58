// A release that reads the record to detect a loss sends its removal directly behind that read.
#include <sstream>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "wire/record.hpp"

namespace checked_release_test {
namespace {

/// The parameter is the number of keys. Several keys are released in a batch.
class CheckedRelease : public testing::TestWithParam<int> {
 protected:
  CheckedRelease() {
    for (int number = 0; number < GetParam(); ++number) keys.push_back(std::to_string(number));
  }

  /// Returns a set that has been held for `time`, and knows of a waiter for each key.
  mcl::LockSet hold_with_waiters(sim::Time time, const std::string& address) {
    mcl::LockSet set(mcl::MemcachedClient(address, options), keys,
                     {.timeout = 60s, .renew = false});
    set.lock();
    add_waiters();
    EXPECT_TRUE(set.extend());
    sim::sleep(time);
    return set;
  }
  void add_waiters() const {
    const std::string text = " ?other.1:x:3600000:0:0:1:-:-@elsewhere:1:1";
    for (const std::string& key : keys)
      server.ask(fmt::format("append memcachedlock:{} 0 0 {}\r\n{}", key, text.size(), text));
  }
  void delete_records() const {
    for (const std::string& key : keys) server.ask("delete memcachedlock:" + key);
  }
  void expect_waiters_to_hold() const {
    for (const std::string& key : keys) {
      const auto record = mcl::detail::Record::parse(server.get("memcachedlock:" + key));
      EXPECT_TRUE(record && record->holds("other.1")) << key;
    }
  }

  sim::Server server;
  mcl::ClientOptions options;
  std::vector<std::string> keys;
};

TEST_P(CheckedRelease, ReachesAStalledServerAlthoughTheProcessIsGone) {
  // After the longer hold, a reading of the server's clock is due.
  for (const sim::Time hold : {400ms, 25'000ms}) {
    sim::Process([&] {
      mcl::LockSet set = hold_with_waiters(hold, server.address());
      server.pause();
      EXPECT_EQ(set.release(), mcl::Release::unavailable);
      sim::this_process::kill();
    }).join();
    server.resume();
    sim::sleep(10ms);
    expect_waiters_to_hold();
    delete_records();
  }
}

TEST_P(CheckedRelease, AppendsOneRemoval) {
  mcl::LockSet set = hold_with_waiters(400ms, server.address());
  int appends = 0;
  server.after_command = [&](std::string_view command, std::string_view /*key*/) {
    appends += command == "append" ? 1 : 0;
  };
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(appends, GetParam());
  server.after_command = nullptr;
}

TEST_P(CheckedRelease, ReportsNoLossIfItsResponseIsCut) {
  FaultProxy proxy(server.port());
  mcl::LockSet set = hold_with_waiters(450ms, proxy.address());
  proxy.arm({.fault = FaultProxy::Fault::cut_reply});
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_TRUE(proxy.struck());
  expect_waiters_to_hold();
}

TEST_P(CheckedRelease, ReportsALossAlthoughItsConnectionIsReset) {
  FaultProxy proxy(server.port());
  mcl::LockSet set = hold_with_waiters(450ms, proxy.address());
  delete_records();
  proxy.arm({.fault = FaultProxy::Fault::cut_request});
  EXPECT_EQ(set.release(), mcl::Release::lost);
  EXPECT_TRUE(proxy.struck());
}

TEST_P(CheckedRelease, OfUncontendedKeysReportsNoLossIfItsResponseIsCut) {
  FaultProxy proxy(server.port());
  mcl::LockSet set(mcl::MemcachedClient(proxy.address()), keys);
  set.lock();
  sim::sleep(450ms);
  proxy.arm({.fault = FaultProxy::Fault::cut_reply});
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(server.get("memcachedlock:0"), "");
}

TEST_P(CheckedRelease, ReportsNoLossIfItsRemovalIsLateAndRepeated) {
  FaultProxy proxy(server.port());
  mcl::LockSet set = hold_with_waiters(450ms, proxy.address());
  std::string delayed;
  int reads = 0;
  proxy.follow([&](std::string& request) {
    // The removals between the first two reads are held back until the client repeats them.
    std::string passed;
    std::istringstream lines(request);
    for (std::string line; std::getline(lines, line);) {
      const bool is_read = line.starts_with("gets");
      reads += is_read ? 1 : 0;
      if (!is_read && reads > 1) passed += std::exchange(delayed, {});
      (!is_read && reads == 1 ? delayed : passed) += line + '\n';
    }
    request = passed;
    return std::string();
  });
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(reads, 3);
  expect_waiters_to_hold();
  proxy.follow(nullptr);
}

TEST_P(CheckedRelease, AwaitsItsReadInBestEffortMode) {
  options.best_effort = true;
  mcl::LockSet set = hold_with_waiters(400ms, server.address());
  for (const std::string& key : keys) server.ask("set memcachedlock:" + key + " 0 0 1\r\nx");
  EXPECT_EQ(set.release(), mcl::Release::lost);
  EXPECT_EQ(server.get("memcachedlock:0"), "x");
}

TEST_P(CheckedRelease, LeavesAForeignItemUnchangedAfterTheLease) {
  const mcl::MemcachedClient client(server.address(), {.connections = 1});
  for (const bool is_connection_busy : {false, true}) {
    mcl::LockOptions lock_options{.timeout = 1s, .renew = false};
    // The restart watch would mark the lease as lost before the release could join a batch.
    if (is_connection_busy) lock_options.restart_guard = mcl::RestartGuard::off;
    mcl::LockSet set(client, keys, lock_options);
    set.lock();
    sim::Process([&] {
      mcl::Lock waiter(mcl::MemcachedClient(server.address()), "0",
                       {.restart_guard = lock_options.restart_guard});
      EXPECT_FALSE(waiter.try_lock_for(100ms));
    }).join();
    sim::sleep(2s);
    for (const std::string& key : keys) server.ask("set memcachedlock:" + key + " 0 0 1\r\nx");

    // A busy connection makes the release join a batch.
    server.pause(100ms);
    const std::jthread reader([&] {
      if (is_connection_busy) (void)mcl::inspect(client, "other");
    });
    sim::sleep(10ms);
    EXPECT_NE(set.release(), mcl::Release::released);
    EXPECT_EQ(server.get("memcachedlock:0"), "x");
    delete_records();
  }
}

TEST_P(CheckedRelease, ReportsNoLossIfTheRecordIsReplacedAfterTheCheck) {
  mcl::Lock other(mcl::MemcachedClient(server.address()), "other");
  other.lock();
  const std::string record = server.get("memcachedlock:other");
  std::string replacement =
      fmt::format("set memcachedlock:0 0 0 {} noreply\r\n{}\r\n", record.size(), record);
  FaultProxy proxy(server.port());
  mcl::LockSet set = hold_with_waiters(450ms, proxy.address());
  proxy.follow([&](std::string& request) {
    if (const auto at = request.find("append "); at != std::string::npos)
      request.insert(at, std::exchange(replacement, {}));
    return std::string();
  });
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_EQ(replacement, "");
  proxy.follow(nullptr);
}

INSTANTIATE_TEST_SUITE_P(Keys, CheckedRelease, testing::Values(1, 4));

}  // namespace
}  // namespace checked_release_test
