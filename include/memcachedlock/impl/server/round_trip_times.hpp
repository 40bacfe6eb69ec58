// Tracks the round-trip latency of one server.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>

#include "../platform/clock.hpp"

namespace memcachedlock::detail {

/// Keeps the durations of recent requests to one server. Thread-safe. If two responses are recorded
/// concurrently, one of them may be lost.
class RoundTripTimes {
 public:
  /// Returns the duration of the last successful request.
  [[nodiscard]] Clock::duration last() const noexcept { return last_duration_.load(relaxed); }
  /// Returns the latency of the application's requests, with short stalls filtered out. The value
  /// falls immediately but rises only slowly.
  [[nodiscard]] Clock::duration smoothed() const noexcept {
    return smoothed_duration_.load(relaxed);
  }
  /// Returns the shorter duration of the last two requests. This filters out a single request that
  /// was slow because it also had to connect or read the server's clock.
  [[nodiscard]] Clock::duration typical() const noexcept {
    return std::min(last(), previous_duration_.load(relaxed));
  }
  /// Whether there were enough responses for typical(), which is zero until then.
  [[nodiscard]] bool is_measured() const noexcept { return typical() > Clock::duration::zero(); }
  /// When an application thread, or a thread that acquires for an event loop, last received a
  /// response.
  [[nodiscard]] const std::atomic<Clock::time_point>& last_response_at() const noexcept {
    return last_response_at_;
  }

  /// Returns the age of the first request since the last response, or zero if there is none.
  [[nodiscard]] Clock::duration unresponsive_for() const noexcept {
    const auto since = unresponsive_since_.load(relaxed);
    return since == Clock::time_point{} ? Clock::duration{} : Clock::now() - since;
  }

  /// Whether a request has taken far longer than usual within the last 5 s.
  [[nodiscard]] bool has_stalled_recently() const noexcept {
    return Clock::now() < last_stall_at_.load(relaxed) + std::chrono::seconds(5);
  }

  void record_request(Clock::time_point began) noexcept {
    if (unresponsive_since_.load(relaxed) == Clock::time_point{})
      unresponsive_since_.store(began, relaxed);
  }
  void record_error_response() noexcept { unresponsive_since_.store({}, relaxed); }
  /// Records that a request sent at `began` has just completed. Only requests of foreground threads
  /// (see is_foreground_thread()) update smoothed() and last_response_at().
  void record_response(Clock::time_point began, bool is_foreground_thread) noexcept {
    const auto now = Clock::now();
    const auto silent_since = unresponsive_since_.exchange({}, relaxed);
    const auto waited =
        now - (silent_since == Clock::time_point{} ? began : std::min(began, silent_since));
    // A request takes up to four round trips if it has to connect.
    if (is_measured() && waited > 4 * typical() + std::chrono::milliseconds(100))
      last_stall_at_.store(now, relaxed);
    previous_duration_.store(last(), relaxed);
    last_duration_.store(now - began, relaxed);
    if (!is_foreground_thread) return;

    // Cap the increase, so that one slow response after an idle period cannot dominate the
    // estimate.
    constexpr std::chrono::milliseconds max_smoothed_increase{3};
    const auto since_last_response = now - last_response_at_.exchange(now, relaxed);
    const auto allowed_increase =
        std::min<Clock::duration>(since_last_response / 10, max_smoothed_increase);
    smoothed_duration_.store(std::min(now - began, smoothed() + allowed_increase), relaxed);
  }

 private:
  static constexpr auto relaxed = std::memory_order_relaxed;

  std::atomic<Clock::time_point> last_response_at_{};
  std::atomic<Clock::time_point> unresponsive_since_{};
  std::atomic<Clock::time_point> last_stall_at_{Clock::time_point::min()};
  std::atomic<Clock::duration> last_duration_{};
  std::atomic<Clock::duration> previous_duration_{};
  std::atomic<Clock::duration> smoothed_duration_{};
};

}  // namespace memcachedlock::detail
