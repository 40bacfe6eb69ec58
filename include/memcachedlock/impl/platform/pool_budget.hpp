// Limits the extra threads of all thread pools in a process, meaning all but each pool's first.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstddef>

#include "clock.hpp"
#include "task_limit.hpp"

namespace memcachedlock::detail {

/// Extra threads only improve throughput, so the library leaves half of the system's thread limit
/// to the application. If thread creation fails anyway, three quarters of the extra threads exit
/// for a minute, to make room for lease renewal threads and for the application. Thread-safe.
class PoolBudget {
 public:
  /// The limit from set_thread_limit(), or 0 for none. A forked child inherits it.
  static inline constinit std::atomic<std::size_t> chosen_limit{0};

  /// Returns whether a pool of `pool_size` threads may start another one. `all_threads` is
  /// Scheduler::count(). Throws std::bad_alloc.
  [[nodiscard]] bool allows_more(std::size_t pool_size, std::size_t all_threads) {
    if (const auto now = Clock::now(); now >= next_limit_refresh_.load()) {
      system_share_ = std::max<std::size_t>(task_limit() / 2, 1);
      next_limit_refresh_ = now + std::chrono::seconds(10);
    }
    if (is_over_limit(all_threads + 1)) return false;
    return is_in_shortage()
               ? extra_threads_ < shortage_limit_
               : pool_size < guaranteed_pool_size || extra_threads_ < max_extra_threads;
  }
  [[nodiscard]] bool is_exceeded(std::size_t all_threads) const noexcept {
    return is_over_limit(all_threads) || (extra_threads_ > shortage_limit_ && is_in_shortage());
  }
  [[nodiscard]] bool is_used() const noexcept { return extra_threads_ > 0; }

  void note_start() noexcept { ++extra_threads_; }
  void note_end() noexcept { --extra_threads_; }
  void note_refusal() noexcept {
    shortage_limit_ = extra_threads_ / 4;
    shortage_until_ = Clock::now() + std::chrono::minutes(1);
  }

 private:
  // Each pool may grow to this size even if a slow server has used up the shared budget.
  static constexpr std::size_t guaranteed_pool_size = 16;
  // The shared budget of extra threads. At a round-trip time of 1 ms, more threads cost more than
  // they gain. The 32-bit limit is lower because the stacks would crowd the address space.
  static constexpr std::size_t max_extra_threads = sizeof(void*) > 4 ? 160 : 32;

  [[nodiscard]] bool is_over_limit(std::size_t all_threads) const noexcept {
    const auto is_over = [all_threads](std::size_t limit) {
      return limit != 0 && all_threads > limit;
    };
    return is_over(chosen_limit) || is_over(system_share_);
  }
  [[nodiscard]] bool is_in_shortage() const noexcept {
    const Clock::time_point until = shortage_until_;
    return until != Clock::time_point{} && Clock::now() < until;
  }

  std::atomic<std::size_t> system_share_{0};  // Half of task_limit(), or 0 before the first read.
  std::atomic<Clock::time_point> next_limit_refresh_{};
  std::atomic<std::size_t> extra_threads_{0};
  std::atomic<std::size_t> shortage_limit_{0};
  std::atomic<Clock::time_point> shortage_until_{};
};

}  // namespace memcachedlock::detail
