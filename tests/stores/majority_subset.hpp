// Fencing some keys of a set, for all databases.
#pragma once

#include <gtest/gtest.h>

#include <array>
#include <functional>
#include <mutex>
#include <string>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"

/// `fence_some` calls fence() with keys and a lease in a transaction of its own.
inline void check_fence_of_majority_subset(
    const std::function<void(const std::vector<std::string>&, const memcachedlock::Lease&)>&
        fence_some) {
  namespace mcl = memcachedlock;
  using namespace std::chrono_literals;
  std::array<mcl::testing::Server, 3> servers;
  const mcl::MemcachedClient client(
      servers[0].address() + "," + servers[1].address() + "," + servers[2].address(),
      {.connect_timeout = 1min, .operation_timeout = 1min});
  const auto lease_of = [&](const std::vector<std::string>& keys, const mcl::LockOptions& options) {
    mcl::LockSet set(client, keys, options);
    const std::lock_guard held(set);
    return set.lease();
  };

  // In an ordinary set, keys that look like the names of replicas are unrelated.
  const mcl::Lease earlier = lease_of({"x", "^1^x", "^2^x"}, {});
  fence_some({"x"}, lease_of({"x", "^1^x", "^2^x"}, {}));
  EXPECT_NO_THROW(fence_some({"^1^x", "^2^x"}, earlier));

  // The two holders have only the second replica of "a" in common.
  const mcl::Lease first = lease_of({"a", "b"}, {.majority = true});
  for (mcl::testing::Server& server : servers) {
    if (server.address() == client.server_of("a").to_string()) server.stop();
  }
  const mcl::Lease second = lease_of({"a", "b"}, {.majority = true});
  fence_some({"a"}, second);
  EXPECT_THROW(fence_some({"a"}, first), mcl::LeaseLost);
  EXPECT_NO_THROW(fence_some({"b"}, first));
  EXPECT_THROW(fence_some({"c"}, second), mcl::InvalidKey);
  EXPECT_THROW(fence_some({"^1^a"}, second), mcl::InvalidKey);
}
