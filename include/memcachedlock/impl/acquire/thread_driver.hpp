// Runs an acquire in the thread that has called lock() or one of its relatives.
#pragma once

#include <chrono>
#include <functional>
#include <optional>
#include <stop_token>

#include "../waiting/waker.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// One limit, one stop token and one sleep for all that such a call waits for.
///
/// Used by the thread that made it.
class ThreadDriver {
 public:
  /// Without `limit`, the thread waits as long as it takes. A background thread of the library does
  /// not wait at all, because callbacks run there and would delay other tasks.
  ThreadDriver(std::optional<std::chrono::nanoseconds> limit, std::stop_token stop);

  [[nodiscard]] WaitContext& wait() noexcept { return wait_; }
  /// Calls step() until the operation has ended, and sleeps between two steps.
  void run(Operation& operation);

 private:
  ThreadWaker waker_;
  WaitContext wait_;
  const std::stop_token stop_;
  const std::stop_callback<std::function<void()>> on_stop_;
};

}  // namespace memcachedlock::detail
