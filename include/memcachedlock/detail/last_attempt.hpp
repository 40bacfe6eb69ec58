// Whether the transaction of this thread will begin again after a conflict.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <utility>

namespace memcachedlock::detail {

/// Marks the last attempt of run_transaction() in its thread. No retry follows, so a conflict in
/// the store must not leave a lock reserved.
class LastAttempt {
 public:
  explicit LastAttempt(bool is_last) noexcept : outer_(std::exchange(running, is_last)) {}
  ~LastAttempt() { running = outer_; }
  LastAttempt(const LastAttempt&) = delete;
  LastAttempt& operator=(const LastAttempt&) = delete;

  [[nodiscard]] static bool is_running() noexcept { return running; }

 private:
  static inline thread_local bool running = false;
  bool outer_;
};

}  // namespace memcachedlock::detail
