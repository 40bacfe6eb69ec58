// A renewal combines the server's clock with the holder's, and its thread can stall between the two
// readings.
#include "scenario.hpp"
#include "support/hand_written.hpp"

namespace clock_order_test {
namespace {

using ClockOrder = HandWritten<sim::Server>;

// Every `cas` loses a race, so the renewal can extend the lease only until the item expires.
TEST_F(ClockOrder, AStalledRenewalDoesNotOutlastTheItem) {
  constexpr auto stall = 10s;
  int step = 0;
  bool has_failed = false;
  const auto stall_renewal_thread = [&](const mcl::Event& event) {
    if (event.kind == mcl::EventKind::unavailable && !std::exchange(has_failed, true))
      sim::stall_at_step(step, stall);
  };
  const mcl::MemcachedClient client(server.address(), {.observer = stall_renewal_thread});

  for (step = 1; step <= 400; ++step) {
    mcl::Lock lock(client, "key", {.timeout = 30s, .renew = true});
    lock.lock();
    append(" ?" + entry("waiter.1", time_in(3'600)));
    server.after_command = [&](std::string_view command, std::string_view /*key*/) {
      if (command == "gets") append(" -absent.1");
    };
    has_failed = false;
    sim::await([&] { return has_failed; });
    sim::sleep(stall + 30ms);

    const std::chrono::seconds item_ttl(number("mcl2 ([0-9]+)") - server.counted({"time"}));
    EXPECT_LE(lock.remaining(), item_ttl) << "step " << step;
    server.after_command = nullptr;
    (void)lock.release();
    (void)server.ask("delete memcachedlock:key");
  }
}

}  // namespace
}  // namespace clock_order_test
