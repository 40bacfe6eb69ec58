// Which repairs of majority locks may send their requests to a server.
#include "majority/repair_permit.hpp"

#include <gtest/gtest.h>

#include <deque>
#include <functional>
#include <memcachedlock/client.hpp>

#include "cluster/cluster.hpp"

namespace repair_permit_test {
namespace {

namespace detail = memcachedlock::detail;
using detail::RepairPermit;

TEST(RepairPermit, IsNotGrantedAheadOfAWaiter) {
  const memcachedlock::MemcachedClient client("127.0.0.1:1");
  detail::Server& server = detail::Cluster::of(client).server_at(client.servers().front());
  int woken_count = 0;
  const std::function<void()> wake = [&] { ++woken_count; };

  std::deque<RepairPermit> permits;
  while (permits.emplace_back(server, wake).is_granted()) ASSERT_LT(permits.size(), 100U);
  permits.pop_front();
  EXPECT_FALSE(RepairPermit(server, wake).is_granted());
  EXPECT_EQ(woken_count, 0);

  permits.clear();
  EXPECT_EQ(woken_count, 2);
  EXPECT_TRUE(RepairPermit(server, wake).is_granted());
}

}  // namespace
}  // namespace repair_permit_test
