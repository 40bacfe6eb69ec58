// BestEffort: a fixture with one server and a best-effort client.
#pragma once

#include <memory>
#include <string>

#include "scenario.hpp"
#include "support/recorder.hpp"

class BestEffort : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address(), {.best_effort = true});
  }
  [[nodiscard]] std::string record(const std::string& key = "key") const {
    return server.get("memcachedlock:" + key);
  }
  /// Tries the lock in a new process whose wall clock is ahead by `skew`.
  [[nodiscard]] bool is_free(sim::Time skew = 0s) const {
    bool is_acquired = false;
    sim::Process([&] { is_acquired = mcl::Lock(new_client(), "key").try_lock(); }, {.wall = skew})
        .join();
    return is_acquired;
  }
  [[nodiscard]] sim::Process start_waiter() const {
    sim::Process waiter([this] { EXPECT_TRUE(mcl::Lock(new_client(), "key").try_lock_for(1min)); });
    sim::await([&] { return sim::waiters(server) == 1; });
    sim::sleep(10ms);
    return waiter;
  }

  sim::Server server;
  const std::shared_ptr<Recorder> events = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = events, .best_effort = true}};
};
