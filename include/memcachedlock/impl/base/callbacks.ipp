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

Callbacks::Forwarding::Forwarding(Callbacks& target) noexcept : target_(target) {
  callback_forwarding_target = &target;
}

Callbacks::Forwarding::~Forwarding() {
  callback_forwarding_target = nullptr;
  const std::lock_guard guard(target_.mutex_);
  ++target_.finished_helpers_;
  // Notify under the mutex, because the thread in run() may destroy the queue as soon as it sees
  // that all helper threads have finished.
  target_.changed_.notify_one();
}

Callbacks* Callbacks::of_this_thread() noexcept { return callback_forwarding_target; }

void Callbacks::add(std::function<void()> callback) {
  const std::lock_guard guard(mutex_);
  pending_callbacks_.push_back(std::move(callback));
  changed_.notify_one();
}

bool Callbacks::run(std::size_t helper_count) noexcept {
  const unsigned generation = process_generation();
  std::unique_lock guard(mutex_);
  for (;;) {
    changed_.wait(guard,
                  [&] { return !pending_callbacks_.empty() || finished_helpers_ == helper_count; });
    if (pending_callbacks_.empty()) return true;
    const auto batch = std::exchange(pending_callbacks_, {});
    guard.unlock();
    for (const auto& callback : batch) {
      callback();
      if (generation != process_generation()) return false;
    }
    guard.lock();
  }
}

}  // namespace memcachedlock::detail
