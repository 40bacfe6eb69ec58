// Above 1,000 held locks, the restart watch reads the metadata ten times per second.
#include "scenario.hpp"
#include "support/fault_proxy.hpp"

namespace many_held_locks_test {
namespace {

TEST(ManyHeldLocks, AreReclaimedPromptlyAfterAFlushAndAProxysFailover) {
  sim::Server server;
  FaultProxy proxy(server.port());
  const mcl::MemcachedClient client(proxy.address());
  std::vector<mcl::LockSet> sets;
  for (const std::string prefix : {"a", "b"}) {
    std::vector<std::string> keys;
    keys.reserve(mcl::LockSet::max_keys);
    while (keys.size() < mcl::LockSet::max_keys)
      keys.push_back(prefix + std::to_string(keys.size()));
    sets.emplace_back(client, keys, mcl::LockOptions{.timeout = 1h}).lock();
  }

  for (const sim::Time pause : {1'100ms, 1'400ms, 1'700ms}) {
    sim::sleep(pause);
    (void)server.ask("flush_all");
    EXPECT_TRUE(sim::is_within(
        sim::time_of([&] { sim::await([&] { return !server.get("memcachedlock:a0").empty(); }); }),
        0ms, 250ms));
  }

  // The proxy's open connections hang, and new ones lead to an empty server.
  sim::sleep(1'100ms);
  proxy.arm({.fault = FaultProxy::Fault::hold_reply});
  sim::await([&] { return proxy.struck(); });
  (void)server.ask("flush_all");
  sim::sleep(1'400ms);
  EXPECT_NE(server.get("memcachedlock:b999"), "");
  for (mcl::LockSet& set : sets) EXPECT_EQ(set.release(), mcl::Release::released);
}

}  // namespace
}  // namespace many_held_locks_test
