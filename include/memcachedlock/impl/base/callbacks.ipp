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

Callbacks::Forwarding::Forwarding(Callbacks& there) noexcept : there_(there) {
  forwarded_to = &there;
}

Callbacks::Forwarding::~Forwarding() {
  forwarded_to = nullptr;
  const std::lock_guard guard(there_.mutex_);
  ++there_.ended_;
  // Notify under the mutex, because the owner may destroy the queue as soon as it sees the new
  // count.
  there_.changed_.notify_one();
}

Callbacks* Callbacks::of_this_thread() noexcept { return forwarded_to; }

void Callbacks::add(std::function<void()> callback) {
  const std::lock_guard guard(mutex_);
  open_.push_back(std::move(callback));
  changed_.notify_one();
}

bool Callbacks::run(std::size_t threads) noexcept {
  const unsigned generation = process_generation();
  std::unique_lock guard(mutex_);
  for (;;) {
    changed_.wait(guard, [&] { return !open_.empty() || ended_ == threads; });
    if (open_.empty()) return true;
    const auto now = std::exchange(open_, {});
    guard.unlock();
    for (const auto& callback : now) {
      callback();
      if (generation != process_generation()) return false;
    }
    guard.lock();
  }
}

}  // namespace memcachedlock::detail
