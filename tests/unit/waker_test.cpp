// ThreadWaker: how a thread that waits for a lock sleeps and is woken.
#include "waiting/waker.hpp"

#include <gtest/gtest.h>

#include <thread>

namespace memcachedlock::detail {
namespace {

using namespace std::chrono_literals;

TEST(Wakers, LoseNoWakeBeforeTheWait) {
  ThreadWaker waker;
  waker.wake();
  waker.wait_until(Clock::now() + 1h);
  const auto end = Clock::now() + 10ms;
  waker.wait_until(end);  // the first wait has used up the wake
  EXPECT_GE(Clock::now(), end);
}

TEST(Wakers, WakeAnotherThread) {
  ThreadWaker waker;
  const auto deadline = Clock::now() + 1min;
  std::thread sleeper([&] { waker.wait_until(deadline); });
  waker.wake();
  sleeper.join();
  EXPECT_LT(Clock::now(), deadline);
}

TEST(Wakers, ReturnAtOnceWhenTheTimeHasCome) {
  ThreadWaker waker;
  const auto began = Clock::now();
  for (int round = 0; round < 100; ++round) {
    waker.wait_until(began - 1h);
    waker.wait_until(Clock::time_point::min());
  }
  EXPECT_LT(Clock::now() - began, 10s);
}

}  // namespace
}  // namespace memcachedlock::detail
