#include "callbacks.hpp"

#include <utility>

#include "../platform/scheduler.hpp"

namespace memcachedlock::detail {

namespace {

thread_local Callbacks* callback_forwarding_target = nullptr;

}  // namespace

void exit_if_forked_child(unsigned generation) noexcept {
  if (Scheduler::is_background()) Scheduler::exit_if_forked(generation);
}

Callbacks::Forwarding::Forwarding(Callbacks& target_queue) noexcept : target_queue_(target_queue) {
  callback_forwarding_target = &target_queue;
}

Callbacks::Forwarding::~Forwarding() {
  callback_forwarding_target = nullptr;
  const MutexLock lock(target_queue_.mutex_);
  ++target_queue_.finished_helper_count_;
  // Notify under the mutex, because the thread in run() may destroy the queue as soon as it sees
  // that all helper threads have finished.
  target_queue_.state_changed_.notify_one();
}

Callbacks* Callbacks::forwarding_target() noexcept { return callback_forwarding_target; }

void Callbacks::add(std::function<void()> callback) {
  const MutexLock lock(mutex_);
  pending_callbacks_.push_back(std::move(callback));
  state_changed_.notify_one();
}

bool Callbacks::run(std::size_t helper_count) noexcept {
  const unsigned generation = process_generation();
  for (;;) {
    std::vector<std::function<void()>> batch;
    {
      const MutexLock lock(mutex_);
      while (pending_callbacks_.empty() && finished_helper_count_ != helper_count)
        state_changed_.wait(mutex_);
      batch.swap(pending_callbacks_);
    }
    if (batch.empty()) return true;
    for (const auto& callback : batch) {
      callback();
      if (generation != process_generation()) return false;
    }
  }
}

}  // namespace memcachedlock::detail
