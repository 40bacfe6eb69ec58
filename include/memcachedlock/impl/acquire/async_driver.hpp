// Runs an operation in background threads, so that no caller waits: for event loops, and for the
// repair of a majority's missing replica.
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

/// An Operation that ends without a caller to return to.
class BackgroundOperation : public Operation {
 public:
  /// Returns when the first step is due, and which server it asks.
  [[nodiscard]] virtual NextStep first_step() const = 0;
  /// Returns whether a step for this server makes no request: see RoutedLock::is_skipped().
  [[nodiscard]] virtual bool skips(Server& /*server*/) const { return false; }
  /// Makes `ticket`, if the order of the operation among those of its key matters.
  virtual void take_ticket(std::optional<StartTicket>& /*ticket*/) const {}
  /// Is called in place of all further steps when the process ends. May throw as step() does.
  virtual void finish_at_exit() = 0;
  /// Reports the end of the operation, with the exception of its last step. If this throws, it is
  /// called again without the exception.
  virtual void report(std::exception_ptr error) = 0;
};

/// Runs each step of an operation in the thread pool of the server that the step asks. So a server
/// that hangs delays only operations that need it. The threads of a pool share their round trips as
/// those of the program do (connection/combiner.hpp). An operation that waits occupies no thread.
class AsyncDriver : public std::enable_shared_from_this<AsyncDriver> {
 public:
  /// Returns the Wait for an acquire that this object will drive.
  [[nodiscard]] WaitContext wait(std::optional<std::chrono::nanoseconds> limit);
  /// Takes the operation. Call it once, before all functions below.
  void drive(std::unique_ptr<BackgroundOperation> operation);

  // See AsyncOperation.
  void start();
  void cancel() noexcept;
  void forsake() noexcept;
  void abandon() noexcept;

 private:
  class Relay;

  std::optional<Scheduler::Times> run(const Relay& relay) MCL_REQUIRES(mutex_);
  std::optional<Scheduler::Times> plan(const NextStep& next) MCL_REQUIRES(mutex_);
  void on_stop();
  std::optional<NextStep> take_step() MCL_REQUIRES(mutex_);
  void report() MCL_REQUIRES(mutex_);
  /// Returns false if the process ends.
  bool schedule(Scheduler::Times times);
  bool move_to_pool_of(Server& server, Scheduler::Times times) MCL_REQUIRES(mutex_);
  bool is_current(const Relay& relay);

  const unsigned generation_ = process_generation();
  NextStep first_{};
  std::atomic<bool> cancelled_{false};
  std::atomic<bool> forsaken_{false};
  std::atomic<std::thread::id> stepping_thread_{};  // the thread that runs a step now

  Mutex mutex_{Mutex::driver};  // locked during a step or the report, so that abandon() waits
  std::unique_ptr<BackgroundOperation> operation_ MCL_GUARDED_BY(mutex_);  // null after its report
  std::optional<StartTicket> ticket_ MCL_GUARDED_BY(mutex_);
  bool has_ended_ MCL_GUARDED_BY(mutex_) = false;
  std::exception_ptr error_ MCL_GUARDED_BY(mutex_);

  Mutex pool_mutex_{Mutex::pool};
  std::shared_ptr<Scheduler> pool_ MCL_GUARDED_BY(pool_mutex_);
  std::weak_ptr<Relay> relay_ MCL_GUARDED_BY(pool_mutex_);  // the current one, in `pool_`
};

}  // namespace memcachedlock::detail
