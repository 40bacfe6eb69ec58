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

/// The background threads that serve a memcached server exit when its last client is destroyed,
/// which is often just before exit() or dlclose(). exit() and dlclose() must wait for these
/// threads, which may still be running this library's code and OpenSSL's per-thread cleanup. The
/// threads are detached because ThreadSanitizer reports unjoined threads as leaks. Thread-safe.
class DetachedThreads {
 public:
  /// Detaches `thread`, which must be the calling thread and about to exit, and records its id.
  void detach_current(std::thread& thread) {
    recent_thread_ids_.at(detached_count_++ % recent_thread_ids_.size()).store(current_thread_id());
    thread.detach();
  }

  /// Waits for the recorded threads to exit. The wait is limited to about 100 ms, because the
  /// kernel may have reused one of the ids for an unrelated thread.
  void wait_for_all() const {
    int retries_left = 1'000;
    for (const auto& thread_id : recent_thread_ids_) {
      while (thread_exists(thread_id.load()) && retries_left-- > 0)
        std::this_thread::sleep_for(std::chrono::microseconds(100));
    }
  }

 private:
  /// A detached thread cannot be joined, so only /proc shows that it has exited.
  static bool thread_exists(pid_t thread_id) {
    std::array<char, 32> path{};
    return thread_id != 0 &&
           std::snprintf(path.data(), path.size(), "/proc/self/task/%d", thread_id) > 0 &&
           access(path.data(), F_OK) == 0;
  }

  std::array<std::atomic<pid_t>, 256> recent_thread_ids_{};
  std::atomic<std::size_t> detached_count_{0};
};

}  // namespace memcachedlock::detail
