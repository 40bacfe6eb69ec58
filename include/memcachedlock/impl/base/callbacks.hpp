// Which thread calls functions of the program: observers, and callbacks of lost().
#pragma once

#include <condition_variable>
#include <cstddef>
#include <exception>
#include <functional>
#include <mutex>
#include <vector>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

/// Functions of the program that a thread calls on behalf of the threads that it waits for. The
/// helper threads must not call them, because a function may need a lock that the waiting thread
/// holds.
class Callbacks {
 public:
  /// While it lives, functions of the program that this thread would call go to `there`.
  class Forwarding {
   public:
    explicit Forwarding(Callbacks& there) noexcept;
    ~Forwarding();
    Forwarding(const Forwarding&) = delete;
    Forwarding& operator=(const Forwarding&) = delete;

   private:
    Callbacks& there_;
  };

  /// Returns where this thread forwards callbacks to, or null if it calls them itself.
  [[nodiscard]] static Callbacks* of_this_thread() noexcept;
  void add(std::function<void()> callback);
  /// Calls the functions as they come, until `threads` threads have ended. Returns false in a child
  /// that one of the functions has forked, because the child does not have these threads.
  [[nodiscard]] bool run(std::size_t threads) noexcept;

 private:
  std::mutex mutex_;
  std::condition_variable changed_;
  std::vector<std::function<void()>> open_;
  std::size_t ended_ = 0;
};

/// Ends the process if this is a background thread of the library, and what it called has forked:
/// the child has this thread alone. `generation` is process_generation() before the call.
void exit_if_forked_child(unsigned generation) noexcept;

/// Calls `callback`, or forwards it if this thread forwards such functions.
template <class F>
void invoke_callback(const F& callback) {
  if (Callbacks* const there = Callbacks::of_this_thread()) {
    try {
      return there->add(callback);
    } catch (const std::exception&) {  // no memory: it is called here
    }
  }
  const unsigned generation = process_generation();
  callback();
  exit_if_forked_child(generation);
}

}  // namespace memcachedlock::detail
