// Looking up host names.
#include "net/resolver.hpp"

#include <gtest/gtest.h>
#include <resolv.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <atomic>
#include <chrono>
#include <csignal>
#include <thread>
#include <vector>

#include "platform/fork_gate.hpp"
#include "support/child.hpp"
#include "support/on_all_stacks.hpp"

using memcachedlock::detail::ForkBlocker;
using memcachedlock::detail::resolve;
using namespace std::chrono_literals;

namespace {

// Fault: a process forks while its threads look up names, so the C library keeps locks of threads
// that the child does not have. Promise: the child can look up names.
TEST(ResolverForks, LeaveTheChildAbleToResolve) {
#ifdef SANITIZED
  GTEST_SKIP() << "a fork may lock the sanitizer's heap first, so that a look-up can't end";
#endif
  std::atomic<bool> ends{false};
  std::vector<std::thread> threads;
  for (int i = 0; i < 3; ++i) {
    threads.emplace_back([&] {
      while (!ends) EXPECT_FALSE(resolve("localhost", 60s).addresses.empty());
    });
  }
  for (int fork = 0; fork < 100; ++fork) {
    if (!ended_well(in_child([] { return !resolve("localhost", 60s).addresses.empty(); }))) {
      ADD_FAILURE() << "after fork " << fork;
      break;
    }
  }
  ends = true;
  for (std::thread& thread : threads) thread.join();
}

// Fault: a process is copied without fork() while another thread forks, so the copy has the mutexes
// of the library's fork handler locked. Promise: the copy can fork.
TEST(ResolverForks, WorkInACopyOfAProcessThatWasForking) {
  ForkBlocker::pause_all();
  const long copy = syscall(SYS_clone, SIGCHLD, 0, 0, 0, 0);
  if (copy == 0) {
    alarm(60);
    _exit(ended_well(in_child([] { return true; })) ? 0 : 1);
  }
  ForkBlocker::resume_all();
  EXPECT_TRUE(ended_well(static_cast<pid_t>(copy)));
}

// Fault: the C library gives the stack of an ended thread to a new one, with the state of its
// resolver. A thread with such a state takes the resolver's lock as it ends, and no fork waits for
// that. Promise: a look-up leaves no state behind.
TEST(Resolver, LeavesNoStateToLaterThreads) {
  for (int round = 0; round < 20; ++round) {
    ASSERT_FALSE(resolve("localhost", 60s).addresses.empty());
    on_all_stacks([] { EXPECT_EQ(_res.nscount, 0); });
  }
}

}  // namespace
