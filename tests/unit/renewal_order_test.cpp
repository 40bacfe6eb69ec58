// RenewalOrder: which of the due renewals a thread sends next.
#include "platform/renewal_order.hpp"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstddef>
#include <map>
#include <random>
#include <string>
#include <vector>

namespace renewal_order_test {
namespace {

using namespace std::chrono_literals;
using memcachedlock::detail::Clock;
using memcachedlock::detail::RenewalOrder;
using memcachedlock::detail::TaskTimes;
using Duration = Clock::duration;

constexpr Clock::time_point start(100h);

/// The due renewals of one thread, each identified by a number.
class Backlog {
 public:
  explicit Backlog(Duration request_time) : request_time_(request_time) {}

  [[nodiscard]] bool is_empty() const { return queue_.empty(); }
  void add(std::size_t number, TaskTimes times) {
    queue_.emplace(RenewalOrder::position_of(times), std::pair(number, times));
  }
  std::size_t take_next(Clock::time_point now) {
    const auto chosen = order_.choose(queue_, now, [this](const auto& task) {
      return std::optional(RenewalOrder::Candidate{task.second, request_time_});
    });
    return queue_.extract(chosen).mapped().first;
  }

 private:
  Duration request_time_;
  RenewalOrder order_;
  std::multimap<RenewalOrder::Position, std::pair<std::size_t, TaskTimes>> queue_;
};

TaskTimes lease(Duration waited, Duration left) { return {start - waited, start + left}; }
TaskTimes provisional(Duration waited, Duration left) {
  return {start - waited, start + 30s, start + left};
}

/// Returns the order in which the tasks run while the time stands still, with "a" for the first.
std::string order_of(const std::vector<TaskTimes>& tasks, Duration request_time = 0s) {
  Backlog backlog(request_time);
  for (std::size_t number = 0; number < tasks.size(); ++number) backlog.add(number, tasks[number]);
  std::string order;
  while (!backlog.is_empty()) order += static_cast<char>('a' + backlog.take_next(start));
  return order;
}

TEST(RenewalOrder, FollowsTheShareOfEachWindowWhileNoneIsUrgent) {
  EXPECT_EQ(order_of({lease(100ms, 900ms), lease(6s, 14s), lease(1s, 4s)}), "bca");
}

TEST(RenewalOrder, FollowsTheDeadlinesOfUrgentRenewals) {
  EXPECT_EQ(order_of({lease(18s, 2s), lease(600ms, 400ms), lease(100ms, 300ms)}), "bac");
}

TEST(RenewalOrder, CountsTheTimeOfARequest) {
  const std::vector tasks{lease(18s, 2s), lease(400ms, 600ms)};
  EXPECT_EQ(order_of(tasks, 50ms), "ab");
  EXPECT_EQ(order_of(tasks, 150ms), "ba");
}

TEST(RenewalOrder, OvertakesTheMostOverdueUrgentRenewalOnlySevenTimesInARow) {
  std::vector tasks(2, lease(18s, 2s));
  tasks.resize(18, lease(600ms, 400ms));
  EXPECT_EQ(order_of(tasks), "cdefghiajklmnopbqr");
}

TEST(RenewalOrder, RanksAnExpiredProvisionalLeaseJustBehindTheUrgentRenewals) {
  EXPECT_EQ(order_of({lease(9s, 11s), provisional(2s, -1s), lease(11s, 9s)}), "cba");
  EXPECT_EQ(order_of({{start - 29s, start + 1s, start}, lease(11s, 9s)}), "ba");
}

TEST(RenewalOrder, DoesNotHideALeaseBehindAProvisionalOneWithTheSameWindow) {
  EXPECT_EQ(order_of({provisional(900ms, 100ms), lease(800ms, 200ms)}), "ba");
}

TEST(RenewalOrder, SkipsTasksThatCannotRun) {
  std::multimap<RenewalOrder::Position, TaskTimes> queue;
  for (const TaskTimes& times : {lease(990ms, 10ms), lease(500ms, 500ms)})
    queue.emplace(RenewalOrder::position_of(times), times);
  queue.emplace(RenewalOrder::Position::unranked(start + 1s), lease(-1s, 2s));
  const auto choose_with = [&](Duration least_left) {
    return RenewalOrder().choose(queue, start, [&](const TaskTimes& times) {
      return times.latest - start >= least_left ? std::optional(RenewalOrder::Candidate{times, 0s})
                                                : std::nullopt;
    });
  };
  EXPECT_EQ(choose_with(100ms), std::next(queue.begin()));
  EXPECT_EQ(choose_with(1s), queue.end());
}

// Random backlogs

class Random {
 public:
  explicit Random(unsigned seed) : bits_(seed) {}
  int between(int least, int most) { return std::uniform_int_distribution(least, most)(bits_); }
  Duration between(Duration least, Duration most) {
    return Duration(std::uniform_int_distribution(least.count(), most.count())(bits_));
  }

 private:
  std::mt19937_64 bits_;
};

/// Returns whether the order of deadlines would renew all leases in time, if each request took
/// `request_time` and could be interrupted. No order could do better.
bool has_capacity_for(std::vector<TaskTimes> leases, Duration request_time) {
  std::ranges::sort(leases, {}, &TaskTimes::latest);
  for (const TaskTimes& first : leases) {
    Clock::time_point end = first.due;
    for (const TaskTimes& other : leases) {
      if (other.due < first.due) continue;
      end += request_time;
      if (end > other.latest) return false;
    }
  }
  return true;
}

/// Renews each lease once, and returns how many of those that are not provisional were late.
int count_losses(std::vector<TaskTimes> leases, Duration request_time) {
  std::ranges::sort(leases, {}, &TaskTimes::due);
  Backlog backlog(request_time);
  int losses = 0;
  std::size_t next = 0;
  for (Clock::time_point now = start; next < leases.size() || !backlog.is_empty();) {
    if (backlog.is_empty()) now = std::max(now, leases[next].due);
    for (; next < leases.size() && leases[next].due <= now; ++next) backlog.add(next, leases[next]);
    const TaskTimes& renewed = leases[backlog.take_next(now)];
    now += request_time;
    if (now > renewed.latest && renewed.target == renewed.latest) ++losses;
  }
  return losses;
}

TEST(RenewalOrder, LosesNoLeaseIfTheCapacitySuffices) {
  constexpr Duration request_time = 20ms;
  for (unsigned seed = 1; seed <= 300; ++seed) {
    // Bursts of equal leases are added for as long as 40% of the capacity could renew them all.
    Random random(seed);
    std::vector<TaskTimes> leases;
    for (int burst = 0; burst < 12; ++burst) {
      const Clock::time_point due = start + random.between(0s, 4s);
      const Duration window = random.between(100ms, 200ms) * (1 << random.between(0, 5));
      std::vector<TaskTimes> more = leases;
      more.resize(leases.size() + static_cast<std::size_t>(random.between(1, 40)),
                  {due, due + window});
      if (has_capacity_for(more, request_time * 5 / 2)) leases = more;
    }
    // Provisional leases need no capacity, however many they are.
    for (int count = random.between(0, 400); count > 0; --count) {
      const Clock::time_point due = start + random.between(0s, 4s);
      leases.push_back({due, due + 30s, due + random.between(100ms, 2s)});
    }
    EXPECT_EQ(count_losses(leases, request_time), 0) << "seed " << seed;
  }
}

TEST(RenewalOrder, CostsALongLeaseNoMoreOfItsMarginThanTheShortOnes) {
  constexpr Duration request_time = 20ms;
  constexpr Duration long_window = 20s;
  for (unsigned seed = 1; seed <= 100; ++seed) {
    // Each short lease falls due again after half of its window, so the backlog never ends.
    Random random(seed);
    const Duration window = random.between(1s, 2s);
    const int count = random.between(10, 14) * static_cast<int>(window / request_time) / 10 -
                      random.between(0, 20);
    std::vector<TaskTimes> leases{{start + 10s, start + 10s + long_window}};
    for (int number = 0; number < count; ++number) {
      const Clock::time_point due = start + number * request_time;
      leases.push_back({due, due + window});
    }

    Backlog backlog(request_time);
    std::vector<bool> is_queued(leases.size());
    Duration longest_short_wait{};
    Clock::time_point now = start;
    for (;; now += request_time) {
      for (std::size_t number = 0; number < leases.size(); ++number) {
        if (is_queued[number] || leases[number].due > now) continue;
        backlog.add(number, leases[number]);
        is_queued[number] = true;
      }
      if (backlog.is_empty()) continue;
      const std::size_t renewed = backlog.take_next(now);
      if (renewed == 0) break;
      longest_short_wait = std::max(longest_short_wait, now - leases[renewed].due);
      leases[renewed] = {now + window / 2, now + window / 2 + window};
      is_queued[renewed] = false;
    }
    const double short_share = std::chrono::duration<double>(longest_short_wait) / window;
    const double long_share = std::chrono::duration<double>(now - leases[0].due) / long_window;
    EXPECT_LT(long_share, short_share + 0.06) << "seed " << seed;
  }
}

}  // namespace
}  // namespace renewal_order_test
