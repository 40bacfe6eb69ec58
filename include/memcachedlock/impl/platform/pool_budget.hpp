// How many threads the pools of a process may have beyond their first ones.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstddef>

#include "clock.hpp"
#include "task_limit.hpp"

namespace memcachedlock::detail {

/// These extra threads only add speed. So they leave the program half of the system's limit. If the
/// system still refuses any thread, most of them make room for those that renew leases, and for the
/// program's. Thread safe.
class PoolBudget {
 public:
  /// See set_thread_limit(). A forked child keeps it.
  static inline constinit std::atomic<std::size_t> chosen_limit{0};

  /// `all_threads` is Scheduler::count(). Throws std::bad_alloc.
  [[nodiscard]] bool allows_more(std::size_t pool_size, std::size_t all_threads) {
    if (const auto now = Clock::now(); now >= next_reading_.load()) {
      system_share_ = std::max<std::size_t>(task_limit() / 2, 1);
      next_reading_ = now + std::chrono::seconds(10);
    }
    if (is_over_limit(all_threads + 1)) return false;
    return is_short() ? extra_ < reduced_ : pool_size < assured || extra_ < most;
  }
  [[nodiscard]] bool is_exceeded(std::size_t all_threads) const noexcept {
    return is_over_limit(all_threads) || (extra_ > reduced_ && is_short());
  }
  [[nodiscard]] bool is_used() const noexcept { return extra_ > 0; }

  void note_start() noexcept { ++extra_; }
  void note_end() noexcept { --extra_; }
  void note_refusal() noexcept {
    reduced_ = extra_ / 4;
    short_until_ = Clock::now() + std::chrono::minutes(1);
  }

 private:
  // For each pool, whatever another server's trouble has used up.
  static constexpr std::size_t assured = 16;
  // With a round trip of 1 ms, further threads cost more than they bring. So many stacks would
  // crowd an address space of 32 bits.
  static constexpr std::size_t most = sizeof(void*) > 4 ? 160 : 32;

  [[nodiscard]] bool is_over_limit(std::size_t all_threads) const noexcept {
    const auto is_over = [all_threads](std::size_t limit) {
      return limit != 0 && all_threads > limit;
    };
    return is_over(chosen_limit) || is_over(system_share_);
  }
  [[nodiscard]] bool is_short() const noexcept {
    const Clock::time_point until = short_until_;
    return until != Clock::time_point{} && Clock::now() < until;
  }

  std::atomic<std::size_t> system_share_{0};  // 0: not read yet
  std::atomic<Clock::time_point> next_reading_{};
  std::atomic<std::size_t> extra_{0};
  std::atomic<std::size_t> reduced_{0};
  std::atomic<Clock::time_point> short_until_{};
};

}  // namespace memcachedlock::detail
