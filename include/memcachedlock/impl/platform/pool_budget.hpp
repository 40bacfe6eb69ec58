// Limits the total size of the library's thread pools. Each pool may always have one thread. All
// further threads are called extra threads, and count against a process-wide budget.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstddef>

#include "clock.hpp"
#include "task_limit.hpp"

namespace memcachedlock::detail {

/// Decides whether a thread pool may start or keep extra threads (all but its first). Extra threads
/// only improve throughput, so the library leaves half of the system's thread limit to the
/// application. If thread creation fails anyway, the budget treats the next minute as a thread
/// shortage, and cuts the number of extra threads to a quarter to make room for lease renewal
/// threads and for the application. Thread-safe.
class PoolBudget {
 public:
  /// The limit from set_thread_limit(), or 0 for none. A forked child inherits it.
  static inline constinit std::atomic<std::size_t> configured_thread_limit{0};

  /// Returns whether a pool of `pool_size` threads may start another one. `total_thread_count` is
  /// the number of running background threads in the whole library. Throws std::bad_alloc.
  [[nodiscard]] bool allows_another_thread(std::size_t pool_size, std::size_t total_thread_count) {
    if (const auto now = Clock::now(); now >= next_system_limit_read_.load()) {
      half_system_thread_limit_ = std::max<std::size_t>(task_limit() / 2, 1);
      next_system_limit_read_ = now + std::chrono::seconds(10);
    }
    if (exceeds_thread_limit(total_thread_count + 1)) return false;
    return is_thread_shortage()
               ? extra_thread_count_ < shortage_extra_thread_cap_
               : pool_size < guaranteed_pool_size || extra_thread_count_ < max_extra_threads;
  }
  [[nodiscard]] bool is_exceeded(std::size_t total_thread_count) const noexcept {
    return exceeds_thread_limit(total_thread_count) ||
           (extra_thread_count_ > shortage_extra_thread_cap_ && is_thread_shortage());
  }
  [[nodiscard]] bool has_extra_threads() const noexcept { return extra_thread_count_ > 0; }

  void note_extra_thread_started() noexcept { ++extra_thread_count_; }
  void note_extra_thread_exited() noexcept { --extra_thread_count_; }
  void note_thread_creation_failed() noexcept {
    shortage_extra_thread_cap_ = extra_thread_count_ / 4;
    thread_shortage_until_ = Clock::now() + std::chrono::minutes(1);
  }

 private:
  // Each pool may grow to this many threads even if the pools of a slow server have already used up
  // max_extra_threads.
  static constexpr std::size_t guaranteed_pool_size = 16;
  // The maximum number of extra threads in all pools together. At a round-trip time of 1 ms, more
  // threads cost more than they gain. The limit is lower on 32-bit systems, where the threads'
  // stacks would use up too much of the address space.
  static constexpr std::size_t max_extra_threads = sizeof(void*) > 4 ? 160 : 32;

  [[nodiscard]] bool exceeds_thread_limit(std::size_t total_thread_count) const noexcept {
    const auto exceeds = [total_thread_count](std::size_t limit) {
      return limit != 0 && total_thread_count > limit;
    };
    return exceeds(configured_thread_limit) || exceeds(half_system_thread_limit_);
  }
  [[nodiscard]] bool is_thread_shortage() const noexcept {
    const Clock::time_point until = thread_shortage_until_;
    return until != Clock::time_point{} && Clock::now() < until;
  }

  // Half of task_limit(), or 0 until allows_another_thread() has first read that limit.
  std::atomic<std::size_t> half_system_thread_limit_{0};
  std::atomic<Clock::time_point> next_system_limit_read_{};
  std::atomic<std::size_t> extra_thread_count_{0};
  std::atomic<std::size_t> shortage_extra_thread_cap_{0};
  std::atomic<Clock::time_point> thread_shortage_until_{};
};

}  // namespace memcachedlock::detail
