// Runs a blocking acquire, such as lock(), in the calling thread.
#pragma once

#include <chrono>
#include <functional>
#include <optional>
#include <stop_token>

#include "../waiting/waker.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// Drives the operations of one blocking call, which all share its deadline, stop token and waker.
///
/// Must be used only by the thread that constructed it.
class ThreadDriver {
 public:
  /// If `wait_timeout` is nullopt, the thread waits indefinitely. In one of the library's
  /// background threads the limit is always zero, because a callback that waited there would delay
  /// other tasks.
  ThreadDriver(std::optional<std::chrono::nanoseconds> wait_timeout, std::stop_token stop);

  [[nodiscard]] WaitContext& wait() noexcept { return wait_; }
  /// Calls step() until the operation has finished, sleeping between steps.
  void run(Operation& operation);

 private:
  ThreadWaker waker_;
  WaitContext wait_;
  const std::stop_token stop_token_;
  const std::stop_callback<std::function<void()>> wake_on_stop_request_;
};

}  // namespace memcachedlock::detail
