// The sleep of a thread that waits for a lock.
#pragma once

#include <condition_variable>
#include <mutex>
#include <thread>

#include "../net/notification_socket.hpp"
#include "../platform/clock.hpp"
#include "../platform/process.hpp"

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

}  // namespace memcachedlock::detail
