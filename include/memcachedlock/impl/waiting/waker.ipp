#include "waker.hpp"

#include <algorithm>
#include <mutex>

#include "memcachedlock/detail/scope_exit.hpp"

namespace memcachedlock::detail {

void ThreadWaker::wake() {
  if (process_generation_ != process_generation()) return;
  const MutexLock lock(mutex_);
  has_pending_wake_ = true;
  // Interrupt the socket read, unless the caller is the reading thread itself, delivering a
  // notification that it has just received.
  if (socket_being_read_ != nullptr && reader_thread_ != std::this_thread::get_id())
    socket_being_read_->interrupt();
  state_changed_.notify_one();
}

void ThreadWaker::take_over() noexcept {
  const MutexLock lock(mutex_);
  is_socket_reader_ = true;
  state_changed_.notify_one();
}

void ThreadWaker::wait_until(Clock::time_point until) { sleep(until, nullptr, max_sleep); }

void ThreadWaker::wait_until(Clock::time_point until, NotificationSocket* notification_socket) {
  constexpr auto unlimited_sleep = Clock::duration::max();
  if (process_generation_ != process_generation() || notification_socket == nullptr ||
      !notification_socket->is_open()) {
    sleep(until, nullptr, unlimited_sleep);
    return;
  }
  // Only one waiting thread at a time reads the notification socket. Register this thread as a
  // candidate for that role, and unregister it even after pthread_cancel().
  {
    const MutexLock lock(mutex_);
    is_socket_reader_ = false;
  }
  if (notification_socket->add_reader(*this)) take_over();
  const auto unregister = [&]() noexcept { notification_socket->remove_reader(*this); };
  const ScopeExit at_exit(unregister);
  sleep(until, notification_socket, unlimited_sleep);
}

void ThreadWaker::sleep(Clock::time_point until, NotificationSocket* notification_socket,
                        Clock::duration clock_check_interval) {
  if (process_generation_ != process_generation()) {
    // In a forked child, the mutex may have been left locked by one of the parent's threads.
    constexpr std::chrono::milliseconds pause{50};
    std::this_thread::sleep_for(std::min<Clock::duration>(until - Clock::now(), pause));
    return;
  }
  std::unique_lock lock(mutex_);
  mutex_.assert_held();
  for (auto now = Clock::now(); !has_pending_wake_ && now < until; now = Clock::now()) {
    const auto pause = std::min(until - now, clock_check_interval);
    if (notification_socket == nullptr || !is_socket_reader_ || !notification_socket->is_open()) {
      state_changed_.wait_until(mutex_, now + pause);
      continue;
    }
    socket_being_read_ = notification_socket;
    reader_thread_ = std::this_thread::get_id();
    lock.unlock();
    notification_socket->receive(now + pause);
    lock.lock();
    socket_being_read_ = nullptr;
  }
  has_pending_wake_ = false;
}

}  // namespace memcachedlock::detail
