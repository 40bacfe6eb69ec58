#include "connection/combiner.hpp"

#include <gtest/gtest.h>

#include <atomic>
#include <latch>
#include <thread>
#include <typeinfo>

#include "support/local_server.hpp"

namespace memcachedlock::detail::combiner_test {
namespace {

using namespace std::chrono_literals;

struct Job {
  std::size_t writes = 1;
  [[nodiscard]] std::size_t size() const { return writes; }
};

/// Fails one batch of two jobs with `error`, and returns what their threads have caught.
template <class AnyError>
std::array<std::exception_ptr, 2> errors_of_batch(const AnyError& error) {
  Combiner<Job, 2> combiner(1);
  const auto run = [&](const auto& send) {
    Job job;
    combiner.run(job, OptimizeFor::latency, {Clock::now(), 1min}, send);
  };
  std::array<std::exception_ptr, 2> errors;
  const auto fail_if_batched = [&](std::exception_ptr& caught) {
    try {
      run([&](std::span<Job* const> jobs) {
        if (jobs.size() == 2) throw error;
      });
    } catch (const std::exception&) {
      caught = std::current_exception();
    }
  };
  EXPECT_TRUE(eventually([&] {
    std::vector<std::jthread> threads;
    run([&](std::span<Job* const> /*jobs*/) {
      for (auto& caught : errors) threads.emplace_back(fail_if_batched, std::ref(caught));
      std::this_thread::sleep_for(50ms);
    });
    threads.clear();
    return errors[0] && errors[1];
  }));
  return errors;
}

template <class AnyError>
void expect_separate_copies(const AnyError& original) {
  std::set<const char*> messages;
  for (const std::exception_ptr& caught : errors_of_batch(original)) {
    try {
      std::rethrow_exception(caught);
    } catch (const Error& error) {
      EXPECT_EQ(typeid(error), typeid(original));
      EXPECT_STREQ(error.what(), original.what());
      EXPECT_EQ(error.key() + error.server(), original.key() + original.server());
      messages.insert(error.what());
    }
  }
  EXPECT_EQ(messages.size(), 2U);
}

TEST(Combiner, GivesEachWaiterItsOwnException) {
  const Unavailable outage("down (key \"k\")", "k", "server");
  expect_separate_copies(outage);
  expect_separate_copies(NotSent(outage));
  expect_separate_copies(NodeUnavailable(outage));
  expect_separate_copies(ServerError("wrong", "k", "server"));
  for (const std::exception_ptr& caught : errors_of_batch(std::bad_alloc()))
    EXPECT_THROW(std::rethrow_exception(caught), std::bad_alloc);
}

TEST(Combiner, SendsAJobThatFitsIntoNoBatchAlthoughOtherThreadsKeepSending) {
  Combiner<Job, 2> combiner(4);
  const auto run = [&](Job job, OptimizeFor goal, const auto& on_send) {
    return combiner.run(job, goal, {Clock::now(), 1h}, [&](std::span<Job* const>) { on_send(); });
  };
  std::latch may_finish(1);
  const std::jthread busy([&] { run({}, OptimizeFor::latency, [&] { may_finish.wait(); }); });
  EXPECT_TRUE(eventually([&] { return combiner.is_busy(OptimizeFor::throughput); }));

  std::atomic<bool> was_sent = false;
  const std::jthread large(
      [&] { run({.writes = 2}, OptimizeFor::throughput, [&] { was_sent = true; }); });
  EXPECT_TRUE(eventually([&] { return run({}, OptimizeFor::latency, [] {}) && was_sent; }));
  may_finish.count_down();
}

TEST(Combiner, KeepsJobsForThroughputFromTakingOrBlockingTheOtherSenders) {
  constexpr std::size_t batch_size = 4;
  Combiner<Job, batch_size> combiner(2);
  const auto run = [&](OptimizeFor goal, const auto& on_send) {
    Job job{.writes = batch_size};
    combiner.run(job, goal, {Clock::now(), 1h}, [&](std::span<Job* const>) { on_send(); });
  };
  std::latch may_finish(1);
  std::atomic<bool> was_second_sent = false;
  std::atomic<bool> was_urgent_sent = false;
  std::vector<std::jthread> threads;
  threads.emplace_back([&] { run(OptimizeFor::throughput, [&] { may_finish.wait(); }); });
  EXPECT_TRUE(eventually([&] { return combiner.is_busy(OptimizeFor::throughput); }));

  run(OptimizeFor::latency, [&] {
    threads.emplace_back([&] { run(OptimizeFor::throughput, [&] { was_second_sent = true; }); });
    std::this_thread::sleep_for(50ms);
    threads.emplace_back([&] { run(OptimizeFor::latency, [&] { was_urgent_sent = true; }); });
    std::this_thread::sleep_for(50ms);
  });
  EXPECT_TRUE(eventually([&] { return was_urgent_sent.load(); }));
  EXPECT_FALSE(was_second_sent);
  may_finish.count_down();
}

/// Queues a small job, a large one and another small one behind a sender. Returns whether the large
/// job was sent last.
bool overtakes_large_job(OptimizeFor goal) {
  Combiner<Job, 2> combiner(1);
  std::array<Job, 3> jobs{{{.writes = 1}, {.writes = 2}, {.writes = 1}}};
  std::vector<const Job*> sent;
  std::vector<std::jthread> threads;
  const auto send = [&](std::span<Job* const> batch) {
    sent.insert(sent.end(), batch.begin(), batch.end());
  };

  Job first;
  combiner.run(first, goal, {Clock::now(), 1h}, [&](std::span<Job* const> /*batch*/) {
    for (Job& job : jobs) {
      threads.emplace_back([&] { combiner.run(job, goal, {Clock::now(), 1h}, send); });
      std::this_thread::sleep_for(50ms);
    }
  });
  threads.clear();

  return sent.back() == &jobs[1];
}

TEST(Combiner, LetsOnlyJobsForLatencyOvertakeOneThatDoesNotFit) {
  EXPECT_TRUE(eventually([] { return overtakes_large_job(OptimizeFor::latency); }));
  EXPECT_TRUE(eventually([] { return !overtakes_large_job(OptimizeFor::throughput); }));
}

}  // namespace
}  // namespace memcachedlock::detail::combiner_test
