#include "callbacks.hpp"

#include <utility>

#include "../platform/scheduler.hpp"

namespace memcachedlock::detail {

namespace {

thread_local Callbacks* forwarded_to = nullptr;

}  // namespace

void exit_if_forked_child(unsigned generation) noexcept {
  if (Scheduler::is_background()) Scheduler::exit_if_forked(generation);
}

Callbacks::Forwarding::Forwarding(Callbacks& target) noexcept : target_(target) {
  forwarded_to = &target;
}

Callbacks::Forwarding::~Forwarding() {
  forwarded_to = nullptr;
  const std::lock_guard guard(target_.mutex_);
  ++target_.finished_helpers_;
  // Notify under the mutex, because the owner may destroy the queue as soon as it sees the new
  // count.
  target_.changed_.notify_one();
}

Callbacks* Callbacks::of_this_thread() noexcept { return forwarded_to; }

void Callbacks::add(std::function<void()> callback) {
  const std::lock_guard guard(mutex_);
  pending_.push_back(std::move(callback));
  changed_.notify_one();
}

bool Callbacks::run(std::size_t threads) noexcept {
  const unsigned generation = process_generation();
  std::unique_lock guard(mutex_);
  for (;;) {
    changed_.wait(guard, [&] { return !pending_.empty() || finished_helpers_ == threads; });
    if (pending_.empty()) return true;
    const auto batch = std::exchange(pending_, {});
    guard.unlock();
    for (const auto& callback : batch) {
      callback();
      if (generation != process_generation()) return false;
    }
    guard.lock();
  }
}

}  // namespace memcachedlock::detail
