// Real processes and threads that queue for one lock. The order of waiters is tested in the
// simulator.
#include <gtest/gtest.h>

#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;

namespace queue_test {
namespace {

class Queue : public testing::TestWithParam<mcl::Protocol> {
 protected:
  LocalServer server;
};

TEST_P(Queue, ManyProcessesExcludeEachOther) {
  constexpr int processes = 6;
  constexpr int times = 50;
  struct Counter {
    int plain = 0;  // not atomic, as the lock must protect it
    mcl::FencingToken last;
  };
  Shared<Counter> counter;
  std::vector<pid_t> children;
  for (int i = 0; i < processes; ++i) {
    children.push_back(in_child([&] {
      const auto shared = patient_client(server.address(), {.protocol = GetParam()});
      bool rose = true;
      std::vector<std::jthread> threads;
      for (int t = 0; t < 2; ++t) {
        threads.emplace_back([&] {
          for (int n = 0; n < times; ++n) {
            mcl::Lock lock(shared, "key");
            lock.lock();
            rose = rose && counter->last < lock.fencing_token();
            counter->last = lock.fencing_token();
            ++counter->plain;
          }
        });
      }
      threads.clear();
      return rose;
    }));
  }
  for (const pid_t child : children) EXPECT_TRUE(ended_well(child));
  EXPECT_EQ(counter->plain, processes * times * 2);
}

INSTANTIATE_TEST_SUITE_P(, Queue, testing::Values(mcl::Protocol::text, mcl::Protocol::binary),
                         [](const auto& setting) {
                           return setting.param == mcl::Protocol::text ? "Text" : "Binary";
                         });

}  // namespace
}  // namespace queue_test
