// Calls of one process that meet each other, or meet its background threads.
#include <array>
#include <system_error>
#include <vector>

#include "scenario.hpp"

namespace races_test {
namespace {

TEST(Races, ASetIsExtendedWhileAnotherThreadReleasesIt) {
  const sim::Server server;
  mcl::LockSet set(mcl::MemcachedClient(server.address()), {"a", "b"});
  int extensions = 0;
  const auto extend = [&](const std::stop_token& stop) {
    for (; !stop.stop_requested(); sim::sleep(sim::between(1us, 100us))) {
      try {
        if (set.extend()) ++extensions;
      } catch (const std::system_error&) {  // the set is not held
      }
    }
  };
  const std::array extending{std::jthread(extend), std::jthread(extend)};
  for (int round = 0; round < 50; ++round) {
    set.lock();
    sim::sleep(sim::between(100us, 1ms));
    EXPECT_EQ(set.release(), mcl::Release::released);
    EXPECT_EQ(server.get("memcachedlock:a") + server.get("memcachedlock:b"), "");
  }
  EXPECT_GT(extensions, 0);
}

/// Three servers that have granted a MajorityLock before. Each has a host name.
class MajorityRaces : public testing::Test {
 protected:
  MajorityRaces() {
    for (std::size_t at = 0; at < servers.size(); ++at) sim::set_name(name(at), {servers[at].ip()});
    sim::Process([&] {
      mcl::MajorityLock lock(mcl::MemcachedClient(list()), "earlier");
      const std::lock_guard held(lock);
      sim::sleep(10s);
    }).join();
    sim::sleep(2min);  // until the restart guards are open
  }
  static std::string name(std::size_t at) { return "server" + std::to_string(at); }
  [[nodiscard]] std::string address(std::size_t at) const {
    return name(at) + ":" + std::to_string(servers[at].port());
  }
  [[nodiscard]] std::string list() const {
    return address(0) + "," + address(1) + "," + address(2);
  }
  /// Returns how many records of the key the first two servers have.
  [[nodiscard]] int copies_of(const std::string& key) const {
    int count = 0;
    for (const char* prefix : {"memcachedlock:", "memcachedlock:^1^", "memcachedlock:^2^"}) {
      for (const std::size_t at : {0U, 1U}) count += servers[at].get(prefix + key).empty() ? 0 : 1;
    }
    return count;
  }

  std::array<sim::Server, 3> servers;
};

// The acquires of the missing copies still wait in the thread of the server that is gone.
TEST_F(MajorityRaces, LocksAreReleasedJustAsAMoveEnds) {
  const mcl::MemcachedClient client(list());
  std::vector<mcl::MajorityLock> locks;
  const std::array keys{"a", "b", "c", "d", "e", "f", "g", "h"};
  for (const char* key : keys) {
    locks.emplace_back(client, key, mcl::LockOptions{.renew = true});
  }
  for (auto& lock : locks) lock.lock();
  servers[2].stop();
  sim::sleep(sim::between(30s, 60s));  // until the holders miss their copies
  const std::string rest = address(0) + "," + address(1);
  sim::Process([&] {
    const mcl::MoveOptions options{
        .gone = {{name(2), static_cast<std::uint16_t>(servers[2].port())}}};
    EXPECT_EQ(mcl::move_servers(mcl::MemcachedClient(list()), rest, options), mcl::Moved::moved);
  }).join();
  EXPECT_TRUE(locks.front().extend());  // the client learns the new list
  for (const char* key : keys) EXPECT_GE(copies_of(key), 2);
  for (auto& lock : locks) lock.unlock();
  sim::sleep(1s);
  for (const char* key : keys) EXPECT_EQ(copies_of(key), 0);
}

// The threads take turns at the missing copy, so the holder's acquire joins their local queue.
TEST_F(MajorityRaces, AMissingCopyIsAcquiredWhileOtherThreadsWaitForTheLock) {
  const mcl::MemcachedClient client(list());
  std::string key = "key";  // one whose first copy is at the first server
  while (mcl::Lock(client, key).server() != address(0)) key += '+';
  mcl::MajorityLock lock(client, key, {.renew = true});
  sim::set_name(name(0), {});
  lock.lock();
  sim::set_name(name(0), {servers[0].ip()});
  const auto wait = [&](const std::stop_token& stop) {
    EXPECT_THROW(lock.lock(stop), mcl::Cancelled);
  };
  std::vector<std::jthread> waiting;
  for (int started = 0; started < 3; ++started, sim::sleep(30ms)) waiting.emplace_back(wait);
  sim::sleep(10s);
  servers[1].stop();
  sim::sleep(1min);
  EXPECT_TRUE(lock.owns_lock());
}

}  // namespace
}  // namespace races_test
