// Blocks a thread that is waiting for a lock until it is woken or times out.
#pragma once

#include <thread>

#include "../net/notification_socket.hpp"
#include "../platform/clock.hpp"
#include "../platform/condition_variable.hpp"
#include "../platform/mutex.hpp"
#include "../platform/process.hpp"

namespace memcachedlock::detail {

/// Lets a thread sleep until another thread wakes it. If wake() is called while the thread is not
/// sleeping, the next wait_until() returns immediately. In a child forked after construction, waits
/// return early, because the threads that would call wake() do not exist there.
class ThreadWaker : private NotificationSocket::Reader {
 public:
  void wake();
  /// Returns at `until` or after wake(). Rechecks the clock once per second, because the system's
  /// timed waits use a clock that does not advance while the machine is suspended.
  void wait_until(Clock::time_point until);
  /// Like the other overload, but does not recheck the clock once per second. A caller that must
  /// wake up promptly after the machine was suspended has to sleep in short intervals itself. While
  /// waiting, reads `notification_socket` if it is non-null and no other thread is reading it.
  void wait_until(Clock::time_point until, NotificationSocket* notification_socket);

 private:
  void take_over() noexcept override;
  void sleep(Clock::time_point until, NotificationSocket* notification_socket,
             Clock::duration clock_check_interval);

  const unsigned process_generation_ = process_generation();
  Mutex mutex_;
  ConditionVariable state_changed_;
  bool has_pending_wake_ = false;
  bool is_socket_reader_ = false;
  // The socket that the thread `reader_thread_` is currently blocked on.
  NotificationSocket* socket_being_read_ = nullptr;
  std::thread::id reader_thread_;
};

}  // namespace memcachedlock::detail
