#include "async_driver.hpp"

#include <utility>

#include "../base/event_buffer.hpp"
#include "../waiting/waker.hpp"

namespace memcachedlock::detail {

namespace {

/// The pool of a server that hangs is busy with requests that time out. Steps that skip this server
/// must not wait behind them, so they share a pool that belongs to no server.
std::shared_ptr<Scheduler> pool_for(const BackgroundOperation& operation, Server& server) {
  static constinit PerProcessForever<ServerThreads> of_no_server;
  return operation.skips(server) ? of_no_server.get().acquiring
                                 : server.acquire_scheduler().shared_from_this();
}

/// Lets a pool receive the notifications for its waiters.
class ReceiveGrants final : public Scheduler::IdleHandler {
 public:
  explicit ReceiveGrants(NotificationSocket& socket) : socket_(socket.shared_from_this()) {}
  void wait_until(Clock::time_point until) override { waker_.wait_until(until, socket_.get()); }
  void interrupt() override { waker_.wake(); }
  void poll() override { socket_->receive_now(); }

 private:
  const std::shared_ptr<NotificationSocket> socket_;
  ThreadWaker waker_;
};

}  // namespace

/// Represents the operation in one pool. Only the latest relay runs steps.
class AsyncDriver::Relay final : public Scheduler::Task {
 public:
  explicit Relay(std::shared_ptr<AsyncDriver> driver) : driver_(std::move(driver)) {}
  std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
    const MutexLock lock(driver_->mutex_);
    return driver_->run(*this);
  }
  void on_stop() override { driver_->on_stop(); }

 private:
  const std::shared_ptr<AsyncDriver> driver_;
};

WaitContext AsyncDriver::wait(std::optional<std::chrono::nanoseconds> limit) {
  const auto wake = [weak = weak_from_this()] {
    if (const auto self = weak.lock()) (void)self->schedule(Scheduler::Times::high_priority());
  };
  return {WaitMode::event_loop, limit ? std::optional(Clock::now() + *limit) : std::nullopt, wake,
          thread_label()};
}

void AsyncDriver::drive(std::unique_ptr<BackgroundOperation> operation) {
  first_ = operation->first_step();
  const MutexLock lock(mutex_);
  const MutexLock pool_lock(pool_mutex_);
  pool_ = pool_for(*operation, *first_.server);
  operation_ = std::move(operation);
}

void AsyncDriver::start() {
  auto due = first_.due;
  if (const MutexLock lock(mutex_); operation_) {
    operation_->take_ticket(ticket_);
    if (ticket_ && !ticket_->may_start()) due = Clock::now() + max_sleep;
  }
  try {
    if (!schedule(Scheduler::Times::at(due))) on_stop();
  } catch (const std::exception&) {
    const MutexLock lock(mutex_);
    ticket_.reset();
    throw;
  }
}

void AsyncDriver::cancel() noexcept {
  if (generation_ != process_generation()) return;  // belongs to the parent process
  cancelled_.store(true);
  try {
    (void)schedule(Scheduler::Times::high_priority());
  } catch (const std::exception&) {  // no thread, so nothing was begun
  }
}

void AsyncDriver::forsake() noexcept { forsaken_.store(true); }

void AsyncDriver::abandon() noexcept {
  forsake();
  // Don't lock the mutex in a forked child, because the thread that would unlock it is missing. Nor
  // in the step itself, if that has called code which ends the process.
  if (generation_ != process_generation() || stepping_thread_.load() == std::this_thread::get_id())
    return;
  std::unique_ptr<BackgroundOperation> operation;  // may own this object, so it ends last
  const EventBuffer buffer;
  const MutexLock lock(mutex_);
  ticket_.reset();
  operation = std::move(operation_);
  if (operation && !has_ended_) operation->abandon();
}

std::optional<Scheduler::Times> AsyncDriver::run(const Relay& relay) {
  if (!operation_ || forsaken_.load()) return std::nullopt;
  if (!is_current(relay)) {  // woken while the operation moved to another pool
    (void)schedule(Scheduler::Times::at(Clock::now()));
    return std::nullopt;
  }
  if (ticket_ && !ticket_->may_start() && !cancelled_.load())
    return Scheduler::Times::at(Clock::now() + max_sleep);
  if (const auto next = has_ended_ ? std::nullopt : take_step()) return plan(*next);
  report();
  return std::nullopt;
}

/// Returns when this pool runs the next step; nothing if another pool does.
std::optional<Scheduler::Times> AsyncDriver::plan(const NextStep& next) {
  const bool waits = next.due > Clock::now();
  if (waits || next.is_in_local_queue || next.server != first_.server) ticket_.reset();
  if (next.socket != nullptr) {
    next.server->acquire_scheduler().set_idle_handler(
        [&] { return std::make_shared<ReceiveGrants>(*next.socket); });
  }
  // An operation that goes on at once may hold keys, so it must not wait behind new ones again.
  const auto times = waits ? Scheduler::Times::at(next.due) : Scheduler::Times::high_priority();
  return move_to_pool_of(*next.server, times) ? std::nullopt : std::optional(times);
}

void AsyncDriver::on_stop() {
  const EventBuffer buffer;
  const MutexLock lock(mutex_);
  if (!operation_ || forsaken_.load()) return;
  try {
    if (!has_ended_) operation_->finish_at_exit();
  } catch (...) {
    error_ = std::current_exception();
  }
  try {
    report();
  } catch (const std::exception&) {  // no thread is left to report it again
  }
}

std::optional<NextStep> AsyncDriver::take_step() {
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

/// If the report throws, the background thread tries again later.
void AsyncDriver::report() {
  has_ended_ = true;
  ticket_.reset();
  operation_->report(std::move(error_));
  operation_.reset();
}

bool AsyncDriver::schedule(Scheduler::Times times) {
  const MutexLock lock(pool_mutex_);
  auto relay = relay_.lock();
  if (!relay) relay_ = relay = std::make_shared<Relay>(shared_from_this());
  return pool_->schedule(relay, times);
}

/// Returns false if that is this pool, or can't be started.
bool AsyncDriver::move_to_pool_of(Server& server, Scheduler::Times times) {
  try {
    const auto other = pool_for(*operation_, server);
    const MutexLock lock(pool_mutex_);
    if (pool_ == other) return false;
    const auto relay = std::make_shared<Relay>(shared_from_this());
    if (!other->schedule(relay, times)) return false;
    pool_ = other;
    relay_ = relay;
    return true;
  } catch (const std::exception&) {
    return false;
  }
}

bool AsyncDriver::is_current(const Relay& relay) {
  const MutexLock lock(pool_mutex_);
  return relay_.lock().get() == &relay;
}

}  // namespace memcachedlock::detail
