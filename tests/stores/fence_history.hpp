// Random histories of writers that share one fence table, for all databases.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <array>
#include <cstddef>
#include <functional>
#include <map>
#include <mutex>
#include <random>
#include <string>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/patient_client.hpp"

/// The statement by which earlier versions of the library fence. It changes no row to refuse.
inline std::string earlier_fence(const std::string& row, const memcachedlock::FencingToken& token) {
  return "INSERT INTO memcachedlock_fence AS kept (key, token) VALUES ('" + row + "', '" +
         token.to_string() +
         "') ON CONFLICT (key) DO UPDATE SET token = excluded.token"
         " WHERE kept.token <= excluded.token";
}

/// The ways to write. Each function is one transaction.
struct FencedWriters {
  std::function<void(const memcachedlock::Lease&)> by_lease;
  std::function<void(const memcachedlock::FencingToken&)> by_token;
  std::function<bool(const memcachedlock::FencingToken&)> earlier_version;  ///< false: refused
  std::function<void()> reset;
};

/// Lets holders of `key` in several scopes and under two prefixes write in random order. Each late
/// writer must be refused. A writer with a lease may otherwise only be refused for a higher token
/// that came without a lease, because that may be of its own lock.
inline void check_fence_histories(const std::string& server, const std::string& key,
                                  const FencedWriters& writers) {
  namespace mcl = memcachedlock;
  const mcl::MemcachedClient usual = patient_client(server, {});
  const mcl::MemcachedClient other = patient_client(server, {.prefix = "other:"});
  std::array locks{mcl::Lock(usual, key), mcl::Lock(usual, key, {.scope = "users"}),
                   mcl::Lock(usual, key, {.scope = "orders"}), mcl::Lock(other, key)};
  std::vector<mcl::Lease> leases;
  for (std::size_t i = 0; i < 5 * locks.size(); ++i) {
    const std::lock_guard held(locks.at(i % locks.size()));
    leases.push_back(locks.at(i % locks.size()).lease());
  }
  const auto accepts = [](const auto& write, const auto& proof) {
    try {
      write(proof);
      return true;
    } catch (const mcl::LeaseLost&) {
      return false;
    }
  };
  for (unsigned seed = 1; seed <= 30; ++seed) {
    std::mt19937 random(seed);
    writers.reset();
    std::map<std::size_t, mcl::FencingToken> of_lock;
    mcl::FencingToken of_all;
    mcl::FencingToken without_lease;
    for (int step = 0; step < 15; ++step) {
      SCOPED_TRACE("seed " + std::to_string(seed) + ", step " + std::to_string(step));
      const std::size_t at = random() % leases.size();
      const mcl::FencingToken token = leases[at].fencing_token();
      mcl::FencingToken& latest = of_lock[at % locks.size()];
      if (random() % 4 != 0) {
        const bool is_due = token >= latest && token >= without_lease;
        ASSERT_EQ(accepts(writers.by_lease, leases[at]), is_due);
        if (!is_due) continue;
      } else {
        const bool is_earlier = random() % 2 == 0;
        ASSERT_EQ(is_earlier ? writers.earlier_version(token) : accepts(writers.by_token, token),
                  token >= of_all);
        if (token < of_all) continue;
        without_lease = token;
      }
      latest = token;
      of_all = std::max(of_all, token);
    }
  }
}
