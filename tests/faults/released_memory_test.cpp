// Released locks keep no memory in a memcached that frees expired items only on access.
#include <gtest/gtest.h>

#include <cstdlib>
#include <deque>
#include <mutex>
#include <string>

#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/local_proxy.hpp"
#include "support/patient_client.hpp"
#include "support/tls_front.hpp"

namespace mcl = memcachedlock;

namespace released_memory_test {
namespace {

struct Conflict {};

/// Long enough for a slab class in which the library stores no other item.
std::string key(int number) { return std::string(200, 'k') + std::to_string(number); }

/// Without its LRU thread, memcached frees expired items only at the tail of a slab class. This
/// puts a live item there, as the library's markers do for shorter keys.
void block_the_tail(const LocalServer& server) {
  server.ask("set " + std::string(215, 'b') + " 0 0 0\r\n");
}

/// Returns the number of items in the slab class of the deleted records, except the live one.
long leftovers(const LocalServer& server) {
  const std::string items = server.ask("stats items", "END\r\n");
  const std::string label = "items:6:number ";
  return std::stol(items.substr(items.find(label) + label.size())) - 1;
}

class ReleasedMemory : public testing::Test {
 protected:
  ReleasedMemory() { block_the_tail(server); }
  [[nodiscard]] bool is_all_freed() const {
    return eventually([&] { return leftovers(server) == 0; });
  }

  const LocalServer server{{"-o", "no_modern"}};
};

void lock_and_release(const mcl::MemcachedClient& client, int number) {
  mcl::with_lock(client, key(number), [] {})();
}

TEST_F(ReleasedMemory, IsFreedByTheNextRequest) {
  for (const mcl::Protocol protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    {
      const auto client = patient_client(server.address(), {.protocol = protocol});
      for (int number = 0; number < 20; ++number) lock_and_release(client, number);
      EXPECT_LE(leftovers(server), 1);
    }
    EXPECT_TRUE(is_all_freed());
  }
}

TEST_F(ReleasedMemory, IsFreedAfterEveryWayOfReleasing) {
  {
    const auto client = patient_client(server.address());
    mcl::with_zlock<Conflict>(client, key(0), [] {})();
    mcl::Lock unlocked(client, key(1));
    std::unique_lock{unlocked}.unlock();

    mcl::LockSet set(client, {key(2), key(3)});
    set.lock();
    EXPECT_EQ(set.release(), mcl::Release::released);
    mcl::LockSet unlocked_set(client, {key(4), key(5)});
    std::unique_lock{unlocked_set}.unlock();

    mcl::Lock broken(client, key(6));
    broken.lock();
    (void)mcl::break_lock(client, mcl::inspect(client, key(6)).value());
  }
  EXPECT_TRUE(is_all_freed());
}

TEST_F(ReleasedMemory, IsFreedDuringALongSeriesOfReleases) {
  const auto client = patient_client(server.address());
  std::deque<mcl::Lock> locks;
  for (int number = 0; number < 300; ++number) locks.emplace_back(client, key(number)).lock();
  for (mcl::Lock& lock : locks) EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_LE(leftovers(server), 32);
}

TEST_F(ReleasedMemory, IsFreedAtProcessExitAlthoughTheClientIsNeverDestroyed) {
  EXPECT_TRUE(ended_well(in_child([&]() -> bool {
    const auto client = patient_client(server.address());
    lock_and_release(client, 0);
    std::exit(0);
  })));
  EXPECT_TRUE(is_all_freed());
}

TEST_F(ReleasedMemory, IsFreedWithoutDisturbingTheNextHolder) {
  const auto client = patient_client(server.address());
  lock_and_release(client, 0);
  mcl::Lock next(patient_client(server.address()), key(0), {.renew = false});
  next.lock();
  const auto read = [&] { return server.ask("gets memcachedlock:" + key(0), "END\r\n"); };
  const std::string before = read();
  lock_and_release(client, 1);
  EXPECT_EQ(read(), before);
}

TEST_F(ReleasedMemory, IsFreedWithTls) {
  const Certificates certificates;
  const TlsFront front(certificates, server.port());
  {
    const auto client = patient_client("127.0.0.1:" + std::to_string(front.port),
                                       {.tls = certificates.of_client()});
    for (int number = 0; number < 20; ++number) lock_and_release(client, number);
  }
  EXPECT_TRUE(is_all_freed());
}

class ReleasedMemoryBehindAProxy : public testing::TestWithParam<ProxyKind> {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return patient_client(proxy.address(), {.best_effort = true});
  }
  /// Returns the number of a key that the proxy routes to `node`.
  [[nodiscard]] int number_on(const LocalServer& node) const {
    for (int number = 0;; ++number) {
      mcl::Lock lock(new_client(), key(number));
      const std::lock_guard guard(lock);
      if (!node.get("memcachedlock:" + key(number)).empty()) return number;
    }
  }

  LocalProxy proxy{GetParam(), "", {"-o", "no_modern"}};
};
INSTANTIATE_TEST_SUITE_P(, ReleasedMemoryBehindAProxy, both_proxies(),
                         testing::PrintToStringParamName());

TEST_P(ReleasedMemoryBehindAProxy, IsFreed) {
  for (const LocalServer& node : proxy.nodes) block_the_tail(node);
  {
    const auto client = new_client();
    for (int number = 0; number < 20; ++number) lock_and_release(client, number);
  }
  for (const LocalServer& node : proxy.nodes)
    EXPECT_TRUE(eventually([&] { return leftovers(node) == 0; }));
}

TEST_P(ReleasedMemoryBehindAProxy, OnADeadNodeDoesNotFailAHealthyKey) {
  const int healthy = number_on(proxy.nodes[0]);
  const int dead = number_on(proxy.nodes[1]);
  const auto client = new_client();
  lock_and_release(client, dead);
  proxy.nodes[1].stop();
  EXPECT_NO_THROW(lock_and_release(client, healthy));
}

// The request would otherwise be retried, and wait twice for a hung node.
TEST_P(ReleasedMemoryBehindAProxy, IsNotPartOfARequestWhileANodeIsFailing) {
  block_the_tail(proxy.nodes[0]);
  const int healthy = number_on(proxy.nodes[0]);
  const int dead = number_on(proxy.nodes[1]);
  const int other = number_on(proxy.nodes[2]);
  const auto client = new_client();
  proxy.nodes[1].stop();
  EXPECT_THROW(lock_and_release(client, dead), mcl::Unavailable);

  lock_and_release(client, healthy);
  const long reads = proxy.nodes[0].counted({"get_expired"});
  lock_and_release(client, other);
  EXPECT_EQ(proxy.nodes[0].counted({"get_expired"}), reads);
}

}  // namespace
}  // namespace released_memory_test
