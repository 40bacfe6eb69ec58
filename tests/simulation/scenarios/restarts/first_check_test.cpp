// A client's first check for a flush, while it is delayed or after it has failed.
#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace first_check_test {
namespace {

class FirstCheck : public testing::Test {
 protected:
  /// Calls `fault` in the server's thread for the connection that sends the next check.
  void at_next_check(const std::function<void()>& fault) {
    server.after_command = [this, fault](std::string_view command, std::string_view key) {
      if (command != "gets" || !key.ends_with("^granted")) return;
      server.after_command = nullptr;
      has_check_begun = true;
      fault();
    };
  }

  /// Returns a thread of `client` whose check is in flight for the next 700 ms.
  std::jthread start_slow_check(const mcl::MemcachedClient& client) {
    at_next_check([] { sim::sleep(700ms); });
    std::jthread thread([client] { (void)mcl::Lock(client, "other").try_lock(); });
    sim::await([&] { return has_check_begun; });
    return thread;
  }

  /// Returns a process that holds "key", whose record a flush has removed without the metadata.
  sim::Process hold_through_partial_flush() {
    sim::Process holder([&] {
      mcl::Lock lock(mcl::MemcachedClient(server.address()), "key", {.timeout = 90s});
      lock.lock();
      sim::sleep(12s);
    });
    sim::sleep(7s);
    const std::string metadata = server.get("memcachedlock:^server");
    server.ask("flush_all");
    server.ask(fmt::format("set memcachedlock:^server 0 0 {}\r\n{}", metadata.size(), metadata));
    return holder;
  }

  sim::Server server;
  bool has_check_begun = false;
};

TEST_F(FirstCheck, ThatIsInFlightDoesNotLetAnotherThreadMissAFlush) {
  const sim::Process holder = hold_through_partial_flush();
  const mcl::MemcachedClient client(server.address());
  const std::jthread first = start_slow_check(client);
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
}

TEST_F(FirstCheck, ThatHasFailedIsRepeated) {
  const sim::Process holder = hold_through_partial_flush();
  const mcl::MemcachedClient client(server.address());
  at_next_check([] { sim::sleep(1'500ms); });
  EXPECT_THROW((void)mcl::Lock(client, "other").try_lock(), mcl::Unavailable);
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
}

TEST_F(FirstCheck, OfARestartedServerReplacesTheOldFlushCount) {
  server.ask("flush_all");
  sim::sleep(1min);
  const mcl::MemcachedClient client(server.address());
  warm_up(client);
  server.restart();
  sim::Process([&] { warm_up(mcl::MemcachedClient(server.address())); }).join();
  const auto server_id = [&] {
    const std::string metadata = server.get("memcachedlock:^server");
    return metadata.substr(0, metadata.find(' ', metadata.find(' ') + 1));
  };
  const std::string before = server_id();

  const std::jthread first = start_slow_check(client);
  (void)mcl::Lock(client, "key").try_lock();
  EXPECT_EQ(server_id(), before);
}

TEST_F(FirstCheck, ThatIsInFlightDoesNotHideThatTheRestartPauseHasEnded) {
  server.restart();
  sim::Process([&] { warm_up(mcl::MemcachedClient(server.address(), only_pausing)); }).join();
  const mcl::MemcachedClient client(server.address(), only_pausing);
  const std::jthread first = start_slow_check(client);
  EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(mcl::Lock(client, "key").try_lock()); }), 1s);
}

TEST_F(FirstCheck, DoesNotCountTowardTheNetworkTimeout) {
  warm_up(mcl::MemcachedClient(server.address()));
  server.ask("flush_all 3600");  // The check now needs a second read.
  server.host().lag = 60ms;
  const mcl::MemcachedClient client(server.address(),
                                    {.connect_timeout = 100ms, .operation_timeout = 100ms});
  warm_up(client);
}

}  // namespace
}  // namespace first_check_test
