// How long one server takes to answer.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>

#include "../platform/clock.hpp"

namespace memcachedlock::detail {

/// Thread safe. Of two answers at the same moment, either may count.
class RoundTripTimes {
 public:
  /// Returns how long the last request took that was answered.
  [[nodiscard]] Clock::duration last() const noexcept { return last_.load(relaxed); }
  /// The same for callers, without short stalls: it falls at once, and rises only slowly.
  [[nodiscard]] Clock::duration smoothed() const noexcept { return smoothed_.load(relaxed); }
  /// The shorter of the last two requests, which ignores a single one that also had to connect or
  /// read the server's clock.
  [[nodiscard]] Clock::duration typical() const noexcept {
    return std::min(last(), before_last_.load(relaxed));
  }
  /// When a caller last got an answer.
  [[nodiscard]] const std::atomic<Clock::time_point>& last_response_at() const noexcept {
    return last_response_at_;
  }

  /// Notes that a request was answered just now. See Server::is_foreground_thread().
  void record_response(Clock::time_point began, bool is_foreground_thread) noexcept {
    const auto now = Clock::now();
    before_last_.store(last(), relaxed);
    last_.store(now - began, relaxed);
    if (!is_foreground_thread) return;

    // After a quiet time, one late answer must not be enough.
    constexpr std::chrono::milliseconds largest_rise{3};
    const auto since_last = now - last_response_at_.exchange(now, relaxed);
    const auto rise = std::min<Clock::duration>(since_last / 10, largest_rise);
    smoothed_.store(std::min(now - began, smoothed() + rise), relaxed);
  }

 private:
  static constexpr auto relaxed = std::memory_order_relaxed;

  std::atomic<Clock::time_point> last_response_at_{};
  std::atomic<Clock::duration> last_{};
  std::atomic<Clock::duration> before_last_{};
  std::atomic<Clock::duration> smoothed_{};
};

}  // namespace memcachedlock::detail
