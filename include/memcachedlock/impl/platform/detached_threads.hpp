// Threads that end by themselves, with nobody to join them.
#pragma once

#include <unistd.h>

#include <array>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <thread>

#include "process.hpp"

namespace memcachedlock::detail {

/// The threads of a server end with its last client, which is often just before exit() or
/// dlclose(). They must be gone by then, because they still run our code and OpenSSL's clean-up.
/// Keeping them joinable until then would be a leak for the thread sanitizer. Thread safe.
class DetachedThreads {
 public:
  /// Detaches the calling thread, which is about to end.
  void detach_current(std::thread& thread) {
    latest_.at(count_++ % latest_.size()).store(current_thread_id());
    thread.detach();
  }

  /// Has a limit, because another thread may have got one of the numbers since.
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
