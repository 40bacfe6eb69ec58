// The library's timed waits. CTest also runs these tests under libfaketime.
#include <gtest/gtest.h>

#include <stop_token>
#include <thread>

#include "memcachedlock/detail/interruptible_sleep.hpp"
#include "platform/condition_variable.hpp"

namespace timed_wait_test {
namespace {

using namespace std::chrono_literals;
using namespace memcachedlock::detail;

TEST(TimedWait, OfAConditionVariableEndsAtItsDeadline) {
  Mutex mutex;
  ConditionVariable condition;
  const MutexLock lock(mutex);
  int waits = 0;
  for (const auto end = Clock::now() + 50ms; Clock::now() < end; ++waits)
    condition.wait_until(mutex, end);
  EXPECT_LE(waits, 3);
}

TEST(TimedWait, OfASleepLastsForItsTime) {
  const auto end = Clock::now() + 50ms;
  interruptible_sleep(std::stop_source().get_token(), 50ms);
  EXPECT_GE(Clock::now(), end);
}

TEST(TimedWait, OfASleepEndsAtAStopRequest) {
  const auto end = Clock::now() + 1min;
  for (const auto delay : {0ms, 20ms}) {
    const std::jthread sleeper(
        [](const std::stop_token& stop) { interruptible_sleep(stop, 1min); });
    std::this_thread::sleep_for(delay);
  }
  EXPECT_LT(Clock::now(), end);
}

}  // namespace
}  // namespace timed_wait_test
