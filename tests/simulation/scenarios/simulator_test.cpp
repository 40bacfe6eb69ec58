// What the other scenarios take for granted about the simulator.
#include <future>
#include <latch>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"

namespace simulator_test {
namespace {

TEST(Simulator, CountsASleepByTheClockOfItsHost) {
  const sim::Process fast(
      [] {
        const sim::Time slept = sim::time_of([] { std::this_thread::sleep_for(1'001s); });
        EXPECT_TRUE(sim::is_within(slept, 1'000s, 1'000s + 1ms));
      },
      {.ppm = 1'000});
}

TEST(Simulator, RunsTheSynchronisationOfTheStandardLibrary) {
  std::latch both(2);
  auto answer = std::async(std::launch::async, [&] {
    both.arrive_and_wait();
    sim::sleep(10s);
    return 42;
  });
  both.arrive_and_wait();
  EXPECT_EQ(answer.wait_for(9s), std::future_status::timeout);
  EXPECT_EQ(answer.get(), 42);
  EXPECT_TRUE(sim::is_within(sim::now(), 10s, 10s + 10ms));
}

TEST(Simulator, GivesEachProcessItsOwnStaticVariables) {
  const auto shared_client = [] { return &mcl::MemcachedClient::from_environment().options(); };
  const auto* const own = shared_client();
  sim::Process([&] { EXPECT_NE(shared_client(), own); }).join();
  std::jthread([&] { EXPECT_EQ(shared_client(), own); }).join();
}

TEST(Simulator, GivesEachThreadItsOwnThreadLocalVariables) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address());
  mcl::RLock outer(client, "key");  // Its owner is a thread-local variable of the library.
  const std::lock_guard held(outer);
  std::jthread([&] { EXPECT_FALSE(mcl::RLock(client, "key").try_lock()); }).join();
  EXPECT_TRUE(mcl::RLock(client, "key").try_lock());
}

TEST(Simulator, StopsAllThreadsOfAPausedProcess) {
  int ticks = 0;
  const sim::Process process([&] {
    for (;; sim::sleep(1s)) ++ticks;
  });
  sim::sleep(1'500ms);
  process.pause(10s);
  sim::sleep(10s - 1ms);
  EXPECT_EQ(ticks, 2);
  sim::sleep(2ms);
  EXPECT_EQ(ticks, 3);
  process.kill();
}

TEST(Simulator, RefusesAtAStoppedServerAndIsSilentAtOneWithoutPower) {
  sim::Server server;
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
  const auto fails = [&] { EXPECT_THROW(lock.lock(), mcl::Unavailable); };
  server.stop();
  EXPECT_TRUE(sim::is_within(sim::time_of(fails), 0s, 10ms));
  server.start();
  server.power_off();
  EXPECT_TRUE(sim::is_within(sim::time_of(fails), 1s, 2s + 10ms));
}

TEST(Simulator, ResolvesNamesAndRunsAProxyInBothProtocols) {
  const sim::Server server;
  FaultProxy proxy(server.port());
  sim::set_name("locks", {"127.0.0.1"});
  const std::string address = "locks" + proxy.address().substr(proxy.address().find(':'));
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    sim::sleep(10ms);  // The previous client sends a read when it closes.
    proxy.heal();
    mcl::Lock lock(mcl::MemcachedClient(address, {.protocol = protocol}), "key");
    lock.lock();
    EXPECT_EQ(proxy.requests().find("gets ") != std::string::npos, protocol == mcl::Protocol::text);
    EXPECT_TRUE(server.get("memcachedlock:key").starts_with("mcl2 "));
    EXPECT_EQ(lock.release(), mcl::Release::released);
    EXPECT_EQ(server.get("memcachedlock:key"), "");
  }
}

}  // namespace
}  // namespace simulator_test
