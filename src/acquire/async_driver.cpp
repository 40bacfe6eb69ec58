#include "async_driver.hpp"

#include <array>
#include <mutex>
#include <utility>

#include "../base/event_buffer.hpp"
#include "shared_requests.hpp"

namespace memcachedlock::detail {

namespace {

/// The thread of a server that hangs is busy with requests that time out. Steps that skip this
/// server must not wait behind them, so they share a thread that belongs to no server.
Scheduler& thread_for(const BackgroundOperation& operation, Server& server) {
  const bool is_skipped = operation.skips_avoided_servers() && server.health().is_avoided();
  return is_skipped ? Scheduler::acquiring({}) : server.acquiring();
}

}  // namespace

/// Represents the operation in one background thread. Only the latest relay runs steps.
class AsyncDriver::Relay final : public Scheduler::Task {
 public:
  explicit Relay(std::shared_ptr<AsyncDriver> driver) : driver_(std::move(driver)) {}
  [[nodiscard]] const void* group() const noexcept override { return driver_->shares_at_.load(); }
  void run_batch(Scheduler::Batch batch, std::chrono::milliseconds /*limit*/,
                 std::span<std::optional<Scheduler::Times>> again) override MCL_NO_ANALYSIS {
    const unsigned generation = process_generation();
    if (Server* const server = driver_->shares_at_.load(); server != nullptr && batch.size() > 1)
      send_shared(*server, batch);
    for (std::size_t at = 0; at < batch.size(); ++at) {
      Scheduler::exit_if_forked(generation);  // by an observer, or by a completion
      const auto& relay = static_cast<const Relay&>(*batch[at]);
      const MutexLock lock(relay.driver_->mutex_);
      again[at] = relay.driver_->run(relay);
    }
  }
  void on_stop() override { driver_->on_stop(); }

 private:
  static void send_shared(Server& server, Scheduler::Batch batch) MCL_NO_ANALYSIS {
    const EventBuffer buffer;  // an observer may abandon one of the operations
    std::array<std::unique_lock<Mutex>, Scheduler::largest_batch> locks;
    SharedRequests requests(server);
    for (std::size_t at = 0; at < batch.size(); ++at) {
      AsyncDriver& driver = *static_cast<const Relay&>(*batch[at]).driver_;
      locks[at] = std::unique_lock(driver.mutex_, std::try_to_lock);
      if (locks[at]) driver.share(requests);
    }
    requests.send();
  }

  const std::shared_ptr<AsyncDriver> driver_;
};

Wait AsyncDriver::wait(std::optional<std::chrono::nanoseconds> limit) {
  const auto wake = [weak = weak_from_this()] {
    if (const auto self = weak.lock()) (void)self->schedule(Scheduler::Times::high_priority());
  };
  return {Waiting::event_loop, limit ? std::optional(Clock::now() + *limit) : std::nullopt, wake,
          thread_label()};
}

void AsyncDriver::drive(std::unique_ptr<BackgroundOperation> operation) {
  const Pending first = operation->first_step();
  first_due_ = first.due;
  if (operation->can_share()) shares_at_.store(first.server);
  const MutexLock lock(mutex_);
  const MutexLock thread_lock(thread_mutex_);
  thread_ = &thread_for(*operation, *first.server);
  operation_ = std::move(operation);
}

void AsyncDriver::start() {
  if (!schedule({first_due_, Clock::now()})) on_stop();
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
  operation = std::move(operation_);
  if (operation && !has_ended_) operation->abandon();
}

void AsyncDriver::share(SharedRequests& requests) {
  if (shares_at_.exchange(nullptr) == nullptr || !operation_ || forsaken_.load() ||
      cancelled_.load())
    return;
  try {
    operation_->share(requests);
  } catch (const std::exception&) {
    error_ = std::current_exception();
    has_ended_ = true;
  }
}

std::optional<Scheduler::Times> AsyncDriver::run(const Relay& relay) {
  shares_at_.store(nullptr);
  if (!operation_ || forsaken_.load()) return std::nullopt;
  if (!is_current(relay)) {  // woken while the operation moved to another thread
    (void)schedule(Scheduler::Times::at(Clock::now()));
    return std::nullopt;
  }
  if (const auto next = has_ended_ ? std::nullopt : take_step()) {
    if (move_to_thread_of(*next)) return std::nullopt;
    return Scheduler::Times::at(next->due);
  }
  report();
  return std::nullopt;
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

std::optional<Pending> AsyncDriver::take_step() {
  std::optional<Pending> next;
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
  operation_->report(std::move(error_));
  operation_.reset();
}

bool AsyncDriver::schedule(Scheduler::Times times) {
  const MutexLock lock(thread_mutex_);
  auto relay = relay_.lock();
  if (!relay) relay_ = relay = std::make_shared<Relay>(shared_from_this());
  return thread_->schedule(relay, times);
}

/// Returns false if that is this thread, or can't be started.
bool AsyncDriver::move_to_thread_of(const Pending& next) {
  try {
    Scheduler& other = thread_for(*operation_, *next.server);
    const MutexLock lock(thread_mutex_);
    if (thread_ == &other) return false;
    const auto relay = std::make_shared<Relay>(shared_from_this());
    if (!other.schedule(relay, Scheduler::Times::at(next.due))) return false;
    thread_ = &other;
    relay_ = relay;
    return true;
  } catch (const std::exception&) {
    return false;
  }
}

bool AsyncDriver::is_current(const Relay& relay) {
  const MutexLock lock(thread_mutex_);
  return relay_.lock().get() == &relay;
}

}  // namespace memcachedlock::detail
