// The check for evictions and flushes shares the round trip of the write that creates an entry.
#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"

namespace pipelined_check_test {
namespace {

constexpr auto round_trip = 10ms;

class PipelinedCheck : public testing::Test {
 protected:
  PipelinedCheck() {
    warm_up(client);
    sim::sleep(2s);  // The client reads the clock again after 1 s, and then only every 20 s.
    warm_up(client);
  }
  /// Returns a process that holds the key by now, and then stands still.
  [[nodiscard]] sim::Process stalled_holder() const {
    sim::Process holder([this] {
      mcl::with_lock(mcl::MemcachedClient(server.address()), "key", [] { sim::sleep(1h); })();
    });
    sim::await([&] { return !server.get("memcachedlock:key").empty(); });
    sim::sleep(10ms);
    holder.pause();
    return holder;
  }

  sim::Server server{{.allows_evictions = true}};
  FaultProxy proxy{server.port()};
  const mcl::MemcachedClient client{proxy.address(), {.connections = 1}};
  mcl::Lock lock{client, "key"};
};

TEST_F(PipelinedCheck, AddsNoRoundTrip) {
  server.host().lag = round_trip;
  EXPECT_LT(sim::time_of([&] { lock.lock(); }), 2 * round_trip);
  mcl::LockSet set(client, {"a", "b", "c"});
  EXPECT_LT(sim::time_of([&] { set.lock(); }), 2 * round_trip);
}

TEST_F(PipelinedCheck, IsMadeOnceByAWaiterAndNotByAFailingAttempt) {
  const sim::Process holder = stalled_holder();
  EXPECT_FALSE(lock.try_lock());
  proxy.heal();
  EXPECT_FALSE(lock.try_lock());
  EXPECT_FALSE(proxy.requests().contains("stats"));

  EXPECT_FALSE(lock.try_lock_for(500ms));
  const std::string requests = proxy.requests();
  EXPECT_TRUE(requests.contains("stats\r\ngets"));
  EXPECT_EQ(requests.find("stats"), requests.rfind("stats"));
  holder.kill();
}

TEST_F(PipelinedCheck, SeesAnEvictionJustBeforeTheWrite) {
  const sim::Process holder = stalled_holder();
  proxy.follow([&](const std::string& request) {
    if (request.contains("add memcachedlock:key")) server.evict("memcachedlock:key");
    return "";
  });
  EXPECT_THROW((void)lock.try_lock(), mcl::ServerError);
  holder.kill();
}

// A TCP proxy may reconnect to a restarted server without closing our connection.
TEST_F(PipelinedCheck, IsNotTrustedIfAnotherProcessResponds) {
  int checks = 0;
  proxy.follow([&](std::string& request) {
    if (!request.contains("stats") || ++checks > 1) return std::string();
    const std::string_view command = "stats\r\n";
    request.erase(request.find(command), command.size());
    return std::string("STAT pid 9\r\nSTAT uptime 5\r\nSTAT time 1800000000\r\nEND\r\n");
  });
  lock.lock();
  EXPECT_EQ(checks, 2);
}

// The first attempt's `add` arrives late, and replaces an evicted record just before the retry's
// read.
TEST_F(PipelinedCheck, IsNotTrustedInARetry) {
  const sim::Process holder = stalled_holder();
  std::string delayed_add;
  bool has_reconnected = false;
  bool is_executed = false;
  proxy.follow([&](std::string& request) {
    if (delayed_add.empty() && request.starts_with("add memcachedlock:key")) {
      delayed_add = request.substr(0, request.find("\r\n", request.find("\r\n") + 2) + 2);
      request = "quit\r\n";
    }
    has_reconnected = has_reconnected || request.starts_with("version");
    const std::size_t read = request.find("gets memcachedlock:key");
    if (!has_reconnected || read == std::string::npos || std::exchange(is_executed, true))
      return std::string();

    // Any `stats` ahead of the read is answered before the eviction.
    const std::string earlier = read > 0 ? server.ask(request.substr(0, read)) : "";
    request.erase(0, read);
    sim::sleep(10ms);
    server.evict("memcachedlock:key");
    (void)server.ask(delayed_add);
    return earlier;
  });
  EXPECT_THROW((void)lock.try_lock(), mcl::ServerError);
  EXPECT_TRUE(is_executed);
  holder.kill();
}

// A longer lease makes the client write the metadata, and with it the flush count.
TEST_F(PipelinedCheck, SeesAFlushThatOvertakesTheStoredCount) {
  const sim::Process holder = stalled_holder();
  bool is_flushed = false;
  proxy.follow([&](const std::string& request) {
    if (request.contains("add memcachedlock:^flushes") && !std::exchange(is_flushed, true))
      server.flush_except("memcachedlock:^server");
    return "";
  });
  (void)mcl::Lock(client, "other", {.timeout = 1min}).try_lock();
  EXPECT_TRUE(is_flushed);
  EXPECT_FALSE(lock.try_lock());
  holder.kill();
}

TEST_F(PipelinedCheck, LeavesAFlushCheckThatHangsToTheAcquire) {
  server.flush_except("memcachedlock:^server");
  server.after_command = [](std::string_view command, std::string_view key) {
    if (command == "gets" && key.ends_with("^granted")) sim::sleep(1min);
  };
  server.host().lag = round_trip;
  const mcl::LockOptions needs_no_check{.renew = false,
                                        .on_unavailable = mcl::OnUnavailable::proceed,
                                        .restart_guard = mcl::RestartGuard::off};
  mcl::Lock first(client, "first", needs_no_check);
  mcl::Lock third(client, "third", needs_no_check);

  // The second and third request form one batch, because the first one occupies the connection.
  const std::jthread occupying([&] { first.lock(); });
  sim::sleep(1ms);
  const std::jthread second([&] { EXPECT_THROW(lock.lock(), mcl::Unavailable); });
  sim::sleep(1ms);
  EXPECT_LT(sim::time_of([&] { third.lock(); }), 3 * round_trip);
  EXPECT_TRUE(third.fencing_token());
}

}  // namespace
}  // namespace pipelined_check_test
