// A thread can stall between its readings of two clocks, or of a lease's state and its expiry.
#include "scenario.hpp"
#include "support/hand_written.hpp"

namespace clock_order_test {
namespace {

constexpr auto stall = 10s;

/// Stalls the renewal thread at a step of the attempt that follows its first failure.
struct Staller final : mcl::Observer {
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::unavailable && step != 0)
      sim::stall_at_step(std::exchange(step, 0), stall);
  }

  int step = 0;
};

using ClockOrder = HandWritten<sim::Server>;

// Every `cas` loses a race against what looks like a delayed renewal, so the entry is renewed but
// the item is not. The holder may then extend its lease only until the item expires.
TEST_F(ClockOrder, AStalledRenewalDoesNotOutlastTheItem) {
  const auto staller = std::make_shared<Staller>();
  const mcl::MemcachedClient client(server.address(), {.observer = staller});

  for (int step = 1; step <= 400; ++step) {
    mcl::Lock lock(client, "key", {.timeout = 30s, .renew = true});
    lock.lock();
    append(" ?" + entry("waiter.1", time_in(3'600)));
    const std::string id = part("\\+([^:]+):");
    server.after_command = [&](std::string_view command, std::string_view key) {
      if (command == "gets" && key.ends_with("key")) append(" =" + id + ":0" + time_in(60));
    };
    staller->step = step;
    sim::await([&] { return staller->step == 0; });
    sim::sleep(stall + 30ms);

    const std::chrono::seconds item_ttl(number("mcl2 ([0-9]+)") - server.counted({"time"}));
    EXPECT_LE(lock.remaining(), item_ttl) << "step " << step;
    server.after_command = nullptr;
    (void)lock.release();
    (void)server.ask("delete memcachedlock:key");
  }
}

// While remaining() stalls, the lease is given up, and a late renewal then moves its expiry.
TEST_F(ClockOrder, AStalledReaderSeesNoRenewalOfALostLease) {
  const mcl::MemcachedClient client(server.address());
  for (int step = 1; step <= 4; ++step) {
    mcl::Lock lock(client, "key", {.timeout = 1s, .renew = true});
    lock.lock();
    const std::stop_token lost = lock.lost();
    server.delay_after("cas", 600ms);
    sim::sleep(500ms);

    const auto before = lock.remaining();
    sim::stall_at_step(step, 480ms);
    const auto remaining = lock.remaining();
    sim::sleep(500ms);
    EXPECT_TRUE(lost.stop_requested());
    EXPECT_TRUE(remaining == 0ms || std::chrono::abs(before - remaining) < 5ms) << "step " << step;
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  }
}

}  // namespace
}  // namespace clock_order_test
