// How long a request may wait for a connection.
#pragma once

#include <algorithm>
#include <atomic>

#include "../platform/clock.hpp"

namespace memcachedlock::detail {

struct ConnectionWait {
  Clock::time_point began{};
  Clock::duration length{0};
  /// If set, the wait restarts with each response from the server.
  const std::atomic<Clock::time_point>* last_response_at = nullptr;

  [[nodiscard]] Clock::time_point end() const noexcept {
    return (last_response_at != nullptr ? std::max(began, last_response_at->load()) : began) +
           length;
  }
};

}  // namespace memcachedlock::detail
