// Runs an operation in background threads, so that the caller never blocks. It is used for the
// asynchronous API, and to lock the remaining server of a majority lock that is held at only two of
// its three servers.
#pragma once

#include <atomic>
#include <chrono>
#include <exception>
#include <memory>
#include <optional>
#include <thread>

#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"
#include "../waiting/start_order.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// An Operation that delivers its result through report(), because no caller is waiting for it.
class BackgroundOperation : public Operation {
 public:
  /// Returns when the first step is due and which server it contacts.
  [[nodiscard]] virtual NextStep first_step() const = 0;
  /// Returns whether a step would send no request to this server, normally because the server's
  /// circuit breaker is open (see RoutedLock::is_breaker_open()).
  [[nodiscard]] virtual bool skips(Server& /*server*/) const { return false; }
  /// Constructs `ticket` if operations on this key must start in the order in which they were
  /// submitted. The ticket is this operation's place in that order (see start_order.hpp).
  virtual void take_start_ticket(std::optional<StartTicket>& /*ticket*/) const {}
  /// Called instead of the remaining steps when the process exits. May throw the same exceptions as
  /// step().
  virtual void finish_at_exit() = 0;
  /// Reports that the operation has finished. `error` is the exception from its last step, if any.
  /// If report() throws, it is called again with a null `error`.
  virtual void report(std::exception_ptr error) = 0;
};

/// Runs each step of an operation in the thread pool of the server that the step contacts, so a
/// hung server delays only the operations that need it. Pool threads batch their requests into
/// shared round trips, as application threads do (connection/combiner.hpp). A waiting operation
/// does not occupy a thread.
class AsyncDriver : public std::enable_shared_from_this<AsyncDriver> {
 public:
  /// Returns the WaitContext for an acquire that this driver will run.
  [[nodiscard]] WaitContext wait(std::optional<std::chrono::nanoseconds> limit);
  /// Takes ownership of the operation. Must be called once, before any of the functions below.
  void drive(std::unique_ptr<BackgroundOperation> operation);

  // These implement the AsyncOperation functions of the same names. cancel() asks the operation to
  // stop and still reports its outcome. abandon_without_waiting() stops further steps and the
  // report without blocking. abandon_and_wait() does the same, but also waits for a running step
  // and destroys the operation.
  void start();
  void cancel() noexcept;
  void abandon_without_waiting() noexcept;
  void abandon_and_wait() noexcept;

 private:
  class PoolTask;

  std::optional<Scheduler::Times> run(const PoolTask& pool_task) MCL_REQUIRES(mutex_);
  std::optional<Scheduler::Times> plan_next_step(const NextStep& next) MCL_REQUIRES(mutex_);
  void on_stop();
  std::optional<NextStep> run_one_step() MCL_REQUIRES(mutex_);
  void report() MCL_REQUIRES(mutex_);
  /// Schedules the next step in the current pool. Returns false if the process is exiting.
  bool schedule(Scheduler::Times times);
  bool move_to_pool_of(Server& server, Scheduler::Times times) MCL_REQUIRES(mutex_);
  bool is_current_task(const PoolTask& pool_task);

  const unsigned process_generation_ = process_generation();
  NextStep first_step_{};
  std::atomic<bool> cancelled_{false};
  std::atomic<bool> is_result_unwanted_{false};
  // The thread that is currently running a step, if any.
  std::atomic<std::thread::id> stepping_thread_{};

  // Held during each step and during the report, so that abandon_and_wait() waits for them to
  // finish.
  Mutex mutex_{Mutex::driver};
  // Null once the operation has been reported or abandoned.
  std::unique_ptr<BackgroundOperation> operation_ MCL_GUARDED_BY(mutex_);
  std::optional<StartTicket> start_ticket_ MCL_GUARDED_BY(mutex_);
  bool has_run_last_step_ MCL_GUARDED_BY(mutex_) = false;
  std::exception_ptr error_ MCL_GUARDED_BY(mutex_);

  Mutex pool_mutex_{Mutex::pool};
  std::shared_ptr<Scheduler> pool_ MCL_GUARDED_BY(pool_mutex_);
  // The task that represents the operation in `pool_`.
  std::weak_ptr<PoolTask> pool_task_ MCL_GUARDED_BY(pool_mutex_);
};

}  // namespace memcachedlock::detail
