// The wait of a thread that has called lock() or one of its relatives.
#pragma once

#include <chrono>
#include <functional>
#include <optional>
#include <stop_token>

#include "acquire/limits.hpp"
#include "platform/clock.hpp"
#include "waiting/waker.hpp"

namespace memcachedlock::detail {

/// One limit, one stop token and one sleep for all acquires that such a call makes.
///
/// Used by the thread that made it.
class ThreadWait {
 public:
  /// Without `limit`, the thread waits as long as it takes. A background thread of the library does
  /// not wait at all, because callbacks run there and would delay other tasks.
  ThreadWait(std::optional<std::chrono::nanoseconds> limit, std::stop_token stop);

  [[nodiscard]] Waiting how() const noexcept { return how_; }
  /// Returns the time that is left; nothing if there is no limit.
  [[nodiscard]] std::optional<std::chrono::nanoseconds> left() const;
  [[nodiscard]] bool is_over() const { return deadline_ && Clock::now() >= *deadline_; }
  [[nodiscard]] bool is_cancelled() const noexcept { return stop_.stop_requested(); }

  /// Returns a function that ends the present or the next sleep. Any thread may call it.
  [[nodiscard]] std::function<void()> wake() {
    return [this] { waker_.wake(); };
  }
  /// Sleeps between two steps of an acquire. Reads the socket meanwhile, if there is one.
  void sleep_until(Clock::time_point until, NotificationSocket* notification_socket) {
    waker_.wait_until(until, notification_socket);
  }
  /// Sleeps between two acquires, but not beyond the limit.
  void pause_until(Clock::time_point until);

 private:
  const Waiting how_;
  std::optional<Clock::time_point> deadline_;
  const std::stop_token stop_;
  ThreadWaker waker_;
  const std::stop_callback<std::function<void()>> on_stop_{stop_, wake()};
};

}  // namespace memcachedlock::detail
