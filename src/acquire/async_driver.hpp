// Operations that background threads run step by step, so that no thread waits: those of event
// loops, and the acquire of a majority's missing copy.
#pragma once

#include <atomic>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <thread>

#include "platform/clock.hpp"
#include "platform/mutex.hpp"
#include "platform/process.hpp"
#include "platform/scheduler.hpp"
#include "server/server.hpp"

namespace memcachedlock::detail {

/// An operation in several steps. Each runs in the background thread of the server that it asks,
/// one step at a time. After the last one, the end is reported.
class AsyncTask : public std::enable_shared_from_this<AsyncTask> {
 public:
  virtual ~AsyncTask() = default;
  AsyncTask(const AsyncTask&) = delete;
  AsyncTask& operator=(const AsyncTask&) = delete;

  // See AsyncOperation.
  void start();
  void cancel() noexcept;
  void forsake() noexcept;
  void abandon() noexcept;

 protected:
  /// When the next step is due, and which server it asks.
  struct Next {
    Clock::time_point due;
    const Server* server;
  };

  explicit AsyncTask(const Server& first) : thread_(&first.acquiring()) {}
  /// Returns the function by which an SingleAcquire wakes this task. Not for the constructor, which
  /// has no weak_from_this() yet.
  [[nodiscard]] std::function<void()> waker();
  [[nodiscard]] bool is_cancelled() const { return cancelled_.load(); }

 private:
  class Relay;
  enum class Left { steps, report, nothing };

  /// When the first step is due.
  [[nodiscard]] virtual Clock::time_point first_due() const { return Clock::now(); }
  /// Returns nothing after the last step. An exception also ends the operation, and is reported.
  virtual std::optional<Next> step() = 0;
  /// Called in place of all further steps when the process ends.
  virtual void end_with_process() { (void)step(); }
  /// Reports the end of the operation. Called again if it throws.
  virtual void report(std::exception_ptr /*error*/) {}  // NOLINT(*-unnecessary-value-param)
  /// Called in place of the remaining steps when the operation is abandoned.
  virtual void give_up() noexcept {}
  /// Drops what was kept for report(), which is not called any more.
  virtual void forget() noexcept {}

  std::optional<Scheduler::Times> run(const Relay& relay);
  void on_stop();
  std::optional<Next> take_step() MCL_REQUIRES(mutex_);
  void end() MCL_REQUIRES(mutex_);
  /// Makes the next step due at once, ahead of all others. Those may be many, and only poll.
  void wake();
  bool schedule(Clock::time_point due);
  bool go_on_elsewhere(const Next& next);
  bool is_current(const Relay& relay);

  const unsigned generation_ = process_generation();
  std::atomic<bool> cancelled_{false};
  std::atomic<bool> forsaken_{false};
  std::atomic<std::thread::id> stepping_thread_{};  // the thread that runs a step now

  Mutex mutex_;  // locked during a step or the report, so that abandon() waits for its end
  Left left_ MCL_GUARDED_BY(mutex_) = Left::steps;
  std::exception_ptr error_ MCL_GUARDED_BY(mutex_);

  Mutex thread_mutex_;
  Scheduler* thread_ MCL_GUARDED_BY(thread_mutex_);
  std::weak_ptr<Relay> relay_ MCL_GUARDED_BY(thread_mutex_);  // the current one, in `thread_`
};

}  // namespace memcachedlock::detail
