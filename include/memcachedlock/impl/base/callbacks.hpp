// Controls which thread runs application callbacks, namely observers and lost() callbacks.
#pragma once

#include <cstddef>
#include <exception>
#include <functional>
#include <vector>

#include "../platform/condition_variable.hpp"
#include "../platform/process.hpp"

namespace memcachedlock::detail {

/// A queue of application callbacks that a thread runs on behalf of the helper threads it is
/// waiting for. Running a callback on a helper thread could deadlock, because the callback may need
/// a lock that the waiting thread holds.
class Callbacks {
 public:
  /// While this object exists, the current thread queues its callbacks on `target_queue` instead of
  /// running them.
  class Forwarding {
   public:
    explicit Forwarding(Callbacks& target_queue) noexcept;
    ~Forwarding();
    Forwarding(const Forwarding&) = delete;
    Forwarding& operator=(const Forwarding&) = delete;

   private:
    Callbacks& target_queue_;
  };

  /// Returns the queue to which this thread forwards callbacks, or null if it runs them itself.
  [[nodiscard]] static Callbacks* forwarding_target() noexcept;
  void add(std::function<void()> callback);
  /// Runs callbacks as they arrive, until `helper_count` helper threads have finished, which each
  /// signals by destroying its Forwarding object. Returns false if a callback has forked and this
  /// is the child, where the helper threads do not exist.
  [[nodiscard]] bool run(std::size_t helper_count) noexcept;

 private:
  Mutex mutex_;
  ConditionVariable state_changed_;
  std::vector<std::function<void()>> pending_callbacks_ MCL_GUARDED_BY(mutex_);
  std::size_t finished_helper_count_ MCL_GUARDED_BY(mutex_) = 0;
};

/// Call this after an application callback, with the process_generation() from before it. If the
/// callback forked on a background thread and returned in the child, this exits the child, which
/// would otherwise keep running the library's background loop as its only thread.
void exit_if_forked_child(unsigned generation) noexcept;

/// Runs `callback`. On a helper thread (one that has a Callbacks::Forwarding object), instead
/// queues it for the thread that is waiting for this helper.
template <class F>
void invoke_callback(const F& callback) {
  if (Callbacks* const target_queue = Callbacks::forwarding_target()) {
    try {
      return target_queue->add(callback);
    } catch (const std::exception&) {  // Out of memory, so run the callback on this thread.
    }
  }
  const unsigned generation = process_generation();
  callback();
  exit_if_forked_child(generation);
}

}  // namespace memcachedlock::detail
