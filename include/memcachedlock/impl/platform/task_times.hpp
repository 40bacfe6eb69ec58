// When a background task should run.
#pragma once

#include <chrono>

#include "clock.hpp"

namespace memcachedlock::detail {

/// When a task becomes due, and the deadline by which it must run. A single-threaded scheduler
/// runs due tasks in their RenewalOrder, and shortens the network timeouts of other tasks to meet
/// the deadline.
struct TaskTimes {
  Clock::time_point due;
  Clock::time_point latest;
  /// An earlier deadline that the task may miss, such as the expiry of a provisional lease. It
  /// affects only the order.
  Clock::time_point target = latest;

  static TaskTimes at(Clock::time_point time) { return {time, time}; }
  /// Sets the deadline an hour after `due`, so that the scheduler does not shorten another task's
  /// network timeout in order to run this task on time.
  static TaskTimes low_priority(Clock::time_point due) {
    return {due, due + std::chrono::hours(1)};
  }
  /// Makes a task run ahead of other due tasks. It is used for releases and for waiters that were
  /// just granted a lock, so that a backlog of new acquires cannot delay them. To prevent
  /// starvation, a normal task gets to run after seven high-priority tasks in a row.
  static TaskTimes high_priority() { return {{}, Clock::now()}; }
};

}  // namespace memcachedlock::detail
