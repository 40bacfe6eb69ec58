// Looking up host names.
#include "server/resolver.hpp"

#include <gtest/gtest.h>
#include <resolv.h>

#include <atomic>
#include <chrono>
#include <latch>
#include <thread>
#include <vector>

#include "support/child.hpp"

using memcachedlock::detail::resolve;
using namespace std::chrono_literals;

namespace {

// Fault: a process forks while its threads look up names, so the C library keeps locks of threads
// that the child does not have. Promise: the child can look up names.
TEST(ResolverForks, LeaveTheChildAbleToResolve) {
  std::atomic<bool> ends{false};
  std::vector<std::thread> threads;
  for (int i = 0; i < 3; ++i) {
    threads.emplace_back([&] {
      while (!ends) EXPECT_FALSE(resolve("localhost", 60s).empty());
    });
  }
  for (int fork = 0; fork < 100; ++fork) {
    if (!ended_well(in_child([] { return !resolve("localhost", 60s).empty(); }))) {
      ADD_FAILURE() << "after fork " << fork;
      break;
    }
  }
  ends = true;
  for (std::thread& thread : threads) thread.join();
}

// Fault: the C library gives the stack of an ended thread to a new one, with the state of its
// resolver. A thread with such a state takes the resolver's lock as it ends, and no fork waits for
// that. Promise: a look-up leaves no state behind.
TEST(Resolver, LeavesNoStateToLaterThreads) {
  constexpr int at_once = 4;  // more stacks than the look-ups use
  for (int round = 0; round < 20; ++round) {
    ASSERT_FALSE(resolve("localhost", 60s).empty());
    std::latch all_run(at_once);
    std::vector<std::jthread> threads;
    for (int i = 0; i < at_once; ++i) {
      threads.emplace_back([&] {
        EXPECT_EQ(_res.nscount, 0);
        all_run.arrive_and_wait();
      });
    }
  }
}

}  // namespace
