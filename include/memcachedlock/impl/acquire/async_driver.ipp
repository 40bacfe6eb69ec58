#include "async_driver.hpp"

#include <utility>

#include "../base/event_buffer.hpp"
#include "../waiting/waker.hpp"

namespace memcachedlock::detail {

namespace {

/// Returns the pool for the next step. The pool of a hung server is busy with requests that are
/// timing out. Steps that bypass that server (its circuit breaker is open) must not queue behind
/// those requests, so they run in a shared pool that belongs to no server.
std::shared_ptr<Scheduler> pool_for(const BackgroundOperation& operation, Server& server) {
  static constinit PerProcessForever<ServerThreads> fallback_threads;
  return operation.skips(server) ? fallback_threads.get().acquiring
                                 : server.acquire_scheduler().shared_from_this();
}

/// Lets an idle pool thread read the socket on which waiting acquires are notified that they got
/// their locks. An asynchronous acquire has no thread of its own that could read it.
class GrantNotificationReceiver final : public Scheduler::IdleHandler {
 public:
  explicit GrantNotificationReceiver(NotificationSocket& socket)
      : socket_(socket.shared_from_this()) {}
  void wait_until(Clock::time_point until) override { waker_.wait_until(until, socket_.get()); }
  void interrupt() override { waker_.wake(); }
  void poll() override { socket_->receive_now(); }

 private:
  const std::shared_ptr<NotificationSocket> socket_;
  ThreadWaker waker_;
};

}  // namespace

/// The scheduler task that runs the operation's steps in one thread pool. Moving to another pool
/// creates a new task, and only the latest task runs steps.
class AsyncDriver::PoolTask final : public Scheduler::Task {
 public:
  explicit PoolTask(std::shared_ptr<AsyncDriver> driver) : driver_(std::move(driver)) {}
  std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
    const MutexLock lock(driver_->mutex_);
    return driver_->run(*this);
  }
  void on_stop() override { driver_->on_stop(); }

 private:
  const std::shared_ptr<AsyncDriver> driver_;
};

WaitContext AsyncDriver::wait(std::optional<std::chrono::nanoseconds> limit) {
  const auto wake = [weak_self = weak_from_this()] {
    if (const auto self = weak_self.lock()) (void)self->schedule(Scheduler::Times::high_priority());
  };
  return {WaitMode::event_loop, limit ? std::optional(Clock::now() + *limit) : std::nullopt, wake,
          thread_label()};
}

void AsyncDriver::drive(std::unique_ptr<BackgroundOperation> operation) {
  first_step_ = operation->first_step();
  const MutexLock lock(mutex_);
  const MutexLock pool_lock(pool_mutex_);
  pool_ = pool_for(*operation, *first_step_.server);
  operation_ = std::move(operation);
}

void AsyncDriver::start() {
  auto due = first_step_.due;
  if (const MutexLock lock(mutex_); operation_) {
    operation_->take_start_ticket(start_ticket_);
    if (start_ticket_ && !start_ticket_->may_start()) due = Clock::now() + max_sleep;
  }
  try {
    if (!schedule(Scheduler::Times::at(due))) on_stop();
  } catch (const std::exception&) {
    const MutexLock lock(mutex_);
    start_ticket_.reset();
    throw;
  }
}

void AsyncDriver::cancel() noexcept {
  // In a forked child, the operation belongs to the parent process.
  if (process_generation_ != process_generation()) return;
  cancelled_.store(true);
  try {
    (void)schedule(Scheduler::Times::high_priority());
  } catch (const std::exception&) {
    // No thread could be started, so the operation has not begun and there is nothing to cancel.
  }
}

void AsyncDriver::abandon_without_waiting() noexcept { is_result_unwanted_.store(true); }

void AsyncDriver::abandon_and_wait() noexcept {
  abandon_without_waiting();
  // Locking the mutex would deadlock in two cases: in a forked child, where the thread that holds
  // it does not exist, and inside a step that has called code which exits the process.
  if (process_generation_ != process_generation() ||
      stepping_thread_.load() == std::this_thread::get_id())
    return;
  // Destroying the operation may destroy this driver and its mutex. `operation` is therefore
  // declared before `lock`, so that the mutex is unlocked first.
  std::unique_ptr<BackgroundOperation> operation;
  const EventBuffer event_buffer;
  const MutexLock lock(mutex_);
  start_ticket_.reset();
  operation = std::move(operation_);
  if (operation && !has_run_last_step_) operation->abandon();
}

std::optional<Scheduler::Times> AsyncDriver::run(const PoolTask& pool_task) {
  if (!operation_ || is_result_unwanted_.load()) return std::nullopt;
  if (!is_current_task(pool_task)) {
    // This task was woken while the operation was moving to another pool, so forward the wake-up to
    // the task in that pool.
    (void)schedule(Scheduler::Times::at(Clock::now()));
    return std::nullopt;
  }
  if (start_ticket_ && !start_ticket_->may_start() && !cancelled_.load())
    return Scheduler::Times::at(Clock::now() + max_sleep);
  if (const auto next = has_run_last_step_ ? std::nullopt : run_one_step())
    return plan_next_step(*next);
  report();
  return std::nullopt;
}

/// Returns when the current pool should run the next step, or nullopt if the operation has moved to
/// another pool.
std::optional<Scheduler::Times> AsyncDriver::plan_next_step(const NextStep& next) {
  const bool must_wait = next.due > Clock::now();
  if (must_wait || next.is_in_local_queue || next.server != first_step_.server)
    start_ticket_.reset();
  if (next.socket != nullptr) {
    next.server->acquire_scheduler().set_idle_handler(
        [&] { return std::make_shared<GrantNotificationReceiver>(*next.socket); });
  }
  // An operation that continues immediately may already hold some of its keys and block other
  // clients, so it gets high priority instead of queuing behind new operations again.
  const auto times = must_wait ? Scheduler::Times::at(next.due) : Scheduler::Times::high_priority();
  return move_to_pool_of(*next.server, times) ? std::nullopt : std::optional(times);
}

void AsyncDriver::on_stop() {
  const EventBuffer event_buffer;
  const MutexLock lock(mutex_);
  if (!operation_ || is_result_unwanted_.load()) return;
  try {
    if (!has_run_last_step_) operation_->finish_at_exit();
  } catch (...) {
    error_ = std::current_exception();
  }
  try {
    report();
  } catch (const std::exception&) {
    // The pool is stopping, so no thread is left to retry the report.
  }
}

std::optional<NextStep> AsyncDriver::run_one_step() {
  std::optional<NextStep> next;
  stepping_thread_.store(std::this_thread::get_id());
  try {
    next = operation_->step(cancelled_.load());
  } catch (...) {
    error_ = std::current_exception();
  }
  stepping_thread_.store({});
  return next;
}

/// If delivering the result throws, `operation_` stays set, so the pool thread tries to deliver it
/// again later.
void AsyncDriver::report() {
  has_run_last_step_ = true;
  start_ticket_.reset();
  operation_->report(std::move(error_));
  operation_.reset();
}

bool AsyncDriver::schedule(Scheduler::Times times) {
  const MutexLock lock(pool_mutex_);
  auto pool_task = pool_task_.lock();
  if (!pool_task) pool_task_ = pool_task = std::make_shared<PoolTask>(shared_from_this());
  return pool_->schedule(pool_task, times);
}

/// Moves the operation to the pool for `server`. Returns false if the operation is already in that
/// pool, or if the pool cannot be started.
bool AsyncDriver::move_to_pool_of(Server& server, Scheduler::Times times) {
  try {
    const auto other = pool_for(*operation_, server);
    const MutexLock lock(pool_mutex_);
    if (pool_ == other) return false;
    const auto pool_task = std::make_shared<PoolTask>(shared_from_this());
    if (!other->schedule(pool_task, times)) return false;
    pool_ = other;
    pool_task_ = pool_task;
    return true;
  } catch (const std::exception&) {
    return false;
  }
}

bool AsyncDriver::is_current_task(const PoolTask& pool_task) {
  const MutexLock lock(pool_mutex_);
  return pool_task_.lock().get() == &pool_task;
}

}  // namespace memcachedlock::detail
