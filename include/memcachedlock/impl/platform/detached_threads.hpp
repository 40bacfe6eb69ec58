// Tracks detached threads so that process exit can wait for them.
#pragma once

#include <unistd.h>

#include <array>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <thread>

#include "process.hpp"

namespace memcachedlock::detail {

/// A server's threads exit when its last client is destroyed, which is often just before exit() or
/// dlclose(). Those calls must wait for the threads, which still run our code and OpenSSL's
/// cleanup. The threads are detached because ThreadSanitizer reports unjoined threads as leaks.
/// Thread-safe.
class DetachedThreads {
 public:
  /// Detaches `thread`, which must be the calling thread and about to exit, and records its id.
  void detach_current(std::thread& thread) {
    latest_.at(count_++ % latest_.size()).store(current_thread_id());
    thread.detach();
  }

  /// Waits for the recorded threads to exit. The wait is limited to about 100 ms, because the
  /// kernel may have reused one of the ids for an unrelated thread.
  void wait_for_all() const {
    int pauses_left = 1'000;
    for (const auto& number : latest_) {
      while (exists(number.load()) && pauses_left-- > 0)
        std::this_thread::sleep_for(std::chrono::microseconds(100));
    }
  }

 private:
  static bool exists(pid_t number) {
    std::array<char, 32> path{};
    return number != 0 &&
           std::snprintf(path.data(), path.size(), "/proc/self/task/%d", number) > 0 &&
           access(path.data(), F_OK) == 0;
  }

  std::array<std::atomic<pid_t>, 256> latest_{};
  std::atomic<std::size_t> count_{0};
};

}  // namespace memcachedlock::detail
