// How the guard process of `run` distinguishes its own suspension from an expired deadline.
#include "cli/run/kill_deadline.hpp"

#include <gtest/gtest.h>

#include <algorithm>
#include <chrono>
#include <functional>
#include <ranges>
#include <thread>

namespace kill_deadline_test {
namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;
using memcachedlock::cli::KillDeadline;
using memcachedlock::cli::RunOptions;

constexpr int no_input = -1;

/// After the deadline, the guard process searches for the job at every poll until it kills it.
bool expires_at_first_search(const KillDeadline& deadline) {
  int searches = 0;
  const auto is_suspended = [&] {
    ++searches;
    return false;
  };
  return deadline.expires_before_input(no_input, is_suspended) && searches == 1;
}

/// A loaded machine can really suspend the test, which postpones the deadline.
bool passes_one_of_five_tries(const std::function<bool()>& check) {
  return std::ranges::any_of(std::views::iota(0, 5), [&](int) { return check(); });
}

// On a busy host, the guard process may not have run yet when its container is paused.
TEST(KillDeadline, IsPostponedByASuspensionBeforeTheWait) {
  const RunOptions options;
  KillDeadline deadline(options, 1h);
  deadline.note_start();
  deadline.set_lease_left(0ms);
  std::this_thread::sleep_for(1s);

  const auto resumed_at = Clock::now();
  EXPECT_TRUE(deadline.expires_before_input(no_input, [] { return false; }));
  EXPECT_GE(Clock::now() - resumed_at, 900ms);
}

TEST(KillDeadline, IsNotPostponedByASlowStartThatEndsInTime) {
  const RunOptions options;
  EXPECT_TRUE(passes_one_of_five_tries([&] {
    const KillDeadline deadline(options, 1s);
    deadline.note_start();
    std::this_thread::sleep_for(600ms);
    return expires_at_first_search(deadline);
  }));
}

TEST(KillDeadline, IsNotPostponedForACommandThatStartsTooLate) {
  const RunOptions options;
  EXPECT_TRUE(passes_one_of_five_tries([&] {
    const KillDeadline deadline(options, 0ms);
    std::this_thread::sleep_for(600ms);
    deadline.note_start();
    return expires_at_first_search(deadline);
  }));
}

TEST(KillDeadline, IsNotPostponedByALaterWait) {
  const RunOptions options;
  EXPECT_TRUE(passes_one_of_five_tries([&] {
    KillDeadline deadline(options, 1h);
    deadline.note_start();
    deadline.set_lease_left(0ms);
    EXPECT_TRUE(deadline.expires_before_input(no_input, [] { return false; }));
    std::this_thread::sleep_for(600ms);
    return expires_at_first_search(deadline);
  }));
}

}  // namespace
}  // namespace kill_deadline_test
