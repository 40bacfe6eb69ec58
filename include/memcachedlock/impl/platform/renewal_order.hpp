// Decides which of the due renewals a thread sends next. In FIFO order, a lease of 2 s would expire
// behind renewals that have 20 s to spare. By earliest deadline alone, a long lease would be
// renewed only in its last second, so a short outage would lose it.
#pragma once

#include <algorithm>
#include <bit>
#include <chrono>
#include <cstdint>
#include <limits>
#include <optional>

#include "task_times.hpp"

namespace memcachedlock::detail {

/// A renewal's *window* is the time from when it falls due until its lease may be lost.
///
/// 1. Normally, the renewal that has waited for the largest share of its window runs first, so a
///    backlog costs every lease the same share of its margin for an outage.
/// 2. A renewal is *urgent* if less than half of its window would remain after one more request.
///    Urgent renewals run before all others, earliest deadline first. Equal shares would leave a
///    short lease too little time for its own request and for those ahead of it.
/// 3. The most overdue urgent renewal runs next once seven others in a row have overtaken it.
///    A steady backlog of short leases would otherwise delay a long lease until its last
///    second.
/// 4. A provisional lease is never urgent, because its expiry causes at worst a conflict. It can
///    therefore expire while the thread is close to overload.
///
/// No other lease is therefore lost if the order of deadlines would keep them all with a little
/// less than half of the thread's capacity. The class reads no clock, and is not thread-safe.
class RenewalOrder {
 public:
  static constexpr unsigned max_overtakes = 7;

  /// The key of a task in the queue. Due tasks with similar windows form a *lane*, in which the
  /// first task is both the most overdue and the closest to its deadline, to within an eighth of
  /// the window. A choice thus compares only a few tasks, however long the backlog is.
  struct Position {
    static constexpr std::uint32_t no_lane = std::numeric_limits<std::uint32_t>::max();

    std::uint32_t lane;
    Clock::time_point time;  ///< The deadline within a lane, and otherwise the due time.

    [[nodiscard]] static Position unranked(Clock::time_point due) { return {no_lane, due}; }
    [[nodiscard]] Clock::time_point due_by() const {
      return lane == no_lane ? time : Clock::time_point::min();
    }
    friend auto operator<=>(const Position&, const Position&) = default;
  };

  /// Returns the position of a task that has fallen due.
  [[nodiscard]] static Position position_of(const TaskTimes& times) {
    constexpr int significant_bits = 4;
    const auto window = static_cast<std::uint64_t>(window_of(times).count());
    const int exponent = std::max<int>(std::bit_width(window) - significant_bits, 0);
    const auto size_class = static_cast<std::uint32_t>((exponent << significant_bits) +
                                                       static_cast<int>(window >> exponent));
    return {2 * size_class + (is_provisional(times) ? 1 : 0), times.target};
  }

  struct Candidate {
    TaskTimes times;
    Clock::duration request_time;  ///< How long a request can take in the absence of faults.
  };

  /// Returns the task that should run next, or the end of `queue` if none can run. `queue` is a
  /// multimap from Position to task. `candidate_of(task)` returns nullopt if a task cannot run.
  template <class Queue>
  [[nodiscard]] Queue::iterator choose(Queue& queue, Clock::time_point now,
                                       const auto& candidate_of) {
    Best<typename Queue::iterator, double> most_overdue{queue.end()};
    Best<typename Queue::iterator, double> most_overdue_urgent{queue.end()};
    Best<typename Queue::iterator, Clock::duration> most_urgent{queue.end()};
    for (auto task = queue.begin(); task != queue.end() && task->first.lane != Position::no_lane;) {
      const std::optional<Candidate> candidate = candidate_of(task->second);
      if (!candidate) {
        ++task;
        continue;
      }
      const TaskTimes& times = candidate->times;
      const double share = std::chrono::duration<double>(now - times.due) / window_of(times);
      most_overdue.offer(task, share);
      if (is_urgent(*candidate, now)) {
        most_overdue_urgent.offer(task, share);
        most_urgent.offer(task, now - times.latest);
      }
      task = queue.upper_bound({task->first.lane, Clock::time_point::max()});
    }

    if (most_urgent.task != most_overdue_urgent.task && overtakes_ < max_overtakes) {
      ++overtakes_;
      return most_urgent.task;
    }
    overtakes_ = 0;
    return most_overdue_urgent.score ? most_overdue_urgent.task : most_overdue.task;
  }

 private:
  /// The task with the highest score so far.
  template <class Iterator, class Score>
  struct Best {
    Iterator task;
    std::optional<Score> score = {};

    void offer(Iterator other_task, Score other_score) {
      if (other_score > score) *this = {other_task, other_score};
    }
  };

  /// The result is never zero.
  [[nodiscard]] static Clock::duration window_of(const TaskTimes& times) {
    return std::max(times.target, times.due + Clock::duration(1)) - times.due;
  }
  [[nodiscard]] static bool is_provisional(const TaskTimes& times) {
    return times.target < times.latest;
  }
  [[nodiscard]] static bool is_urgent(const Candidate& candidate, Clock::time_point now) {
    const auto& [times, request_time] = candidate;
    return !is_provisional(times) && now + request_time >= times.latest - window_of(times) / 2;
  }

  unsigned overtakes_ = 0;
};

}  // namespace memcachedlock::detail
