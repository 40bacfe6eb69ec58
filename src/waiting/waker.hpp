// The sleep of a thread that waits for a lock.
#pragma once

#include <condition_variable>
#include <mutex>
#include <thread>

#include "../net/notification_socket.hpp"
#include "../platform/clock.hpp"
#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"

namespace memcachedlock::detail {

/// Lets a thread sleep until another thread wakes it. After a wake(), the next wait_until() returns
/// at once. In a child that is forked meanwhile, the wait returns early, because nobody wakes it.
class ThreadWaker : private NotificationSocket::Reader {
 public:
  void wake();
  /// Returns at `until`, or after wake(). Checks the clock once a second, because the system
  /// times waits on a clock that stands still while the machine is suspended.
  void wait_until(Clock::time_point until);
  /// Waits without checking the clock, because callers limit `until` where it matters. Meanwhile
  /// reads the notification socket, if there is one and no other thread reads it.
  void wait_until(Clock::time_point until, NotificationSocket* notification_socket);

 private:
  void take_over() noexcept override;
  void sleep(Clock::time_point until, NotificationSocket* notification_socket,
             Clock::duration longest_sleep);

  const unsigned generation_ = process_generation();
  std::mutex mutex_;
  std::condition_variable changed_;
  bool woken_ = false;
  bool reads_ = false;
  NotificationSocket* reading_ = nullptr;  // the socket that reader_ reads now
  std::thread::id reader_;
};

/// What the thread for event loops does while no step is due: it receives the notifications for the
/// waiters that it serves.
class LoopIdleHandler final : public Scheduler::IdleHandler {
 public:
  explicit LoopIdleHandler(NotificationSocket& notification_socket)
      : notification_socket_(notification_socket) {}
  void wait_until(Clock::time_point until) override {
    waker_.wait_until(until,
                      notification_socket_.has_loop_waits() ? &notification_socket_ : nullptr);
  }
  void interrupt() override { waker_.wake(); }
  void poll() override {
    if (notification_socket_.has_loop_waits()) notification_socket_.receive_now();
  }

 private:
  NotificationSocket& notification_socket_;
  ThreadWaker waker_;
};

}  // namespace memcachedlock::detail
