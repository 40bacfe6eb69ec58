// The item that each server keeps of itself, and the restart guard that it decides on.
#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace epoch_test {
namespace {

// Promise: after a restart, the leases of an earlier version's clients count as earlier ones.
TEST(Epochs, KnowTheLeasesOfClientsOfAnEarlierVersion) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address());
  mcl::Lock lock(client, "key");
  lock.lock();
  const std::string former = fmt::format("mcl-epoch1 {} 300000", lock.fencing_token().epoch);
  lock.unlock();
  server.ask(fmt::format("set memcachedlock:^epoch 0 0 {}\r\n{}", former.size(), former));
  // A new client reads that lease, and writes it to the server's item for all.
  warm_up(mcl::MemcachedClient(server.address()));
  EXPECT_NE(server.get("memcachedlock:^server").find(" 300000 "), std::string::npos);
  EXPECT_TRUE(lock.try_lock());
  lock.unlock();
  server.restart();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 30s, 30'100ms));
  mcl::Lock longer(client, "other", {.timeout = 1h});
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { longer.lock(); }), 270s, 270'400ms));
}

}  // namespace
}  // namespace epoch_test
