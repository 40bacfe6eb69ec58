#include "acquire/async_driver.hpp"

#include <chrono>
#include <utility>

#include "base/event_buffer.hpp"

namespace memcachedlock::detail {

/// Represents the task in one background thread. Only the latest relay runs steps.
class AsyncTask::Relay final : public Scheduler::Task {
 public:
  explicit Relay(std::shared_ptr<AsyncTask> task) : task_(std::move(task)) {}
  std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
    return task_->run(*this);
  }
  void on_stop() override { task_->on_stop(); }

 private:
  const std::shared_ptr<AsyncTask> task_;
};

void AsyncTask::start() {
  if (!schedule(first_due())) on_stop();
}

void AsyncTask::wake() { (void)schedule({}); }

std::function<void()> AsyncTask::waker() {
  return [weak = weak_from_this()] {
    if (const auto self = weak.lock()) self->wake();
  };
}

void AsyncTask::cancel() noexcept {
  if (generation_ != process_generation()) return;  // belongs to the parent process
  cancelled_.store(true);
  try {
    wake();
  } catch (const std::exception&) {  // no thread, so nothing was begun
  }
}

void AsyncTask::forsake() noexcept { forsaken_.store(true); }

void AsyncTask::abandon() noexcept {
  forsake();
  // Don't lock the mutex in a forked child, because the thread that would unlock it is missing. Nor
  // in the step itself, if that has called code which ends the process.
  if (generation_ != process_generation() || stepping_thread_.load() == std::this_thread::get_id())
    return;
  const EventBuffer late;
  const MutexLock lock(mutex_);
  if (std::exchange(left_, Left::nothing) == Left::nothing) return;
  give_up();
  forget();
}

std::optional<Scheduler::Times> AsyncTask::run(const Relay& relay) {
  const MutexLock lock(mutex_);
  if (left_ == Left::nothing || forsaken_.load()) return std::nullopt;
  if (!is_current(relay)) {  // woken while the task moved to another thread
    (void)schedule(Clock::now());
    return std::nullopt;
  }
  if (left_ == Left::steps) {
    if (const auto next = take_step()) {
      if (go_on_elsewhere(*next)) return std::nullopt;
      return Scheduler::Times::at(next->due);
    }
  }
  end();
  return std::nullopt;
}

void AsyncTask::on_stop() {
  const EventBuffer late;
  const MutexLock lock(mutex_);
  if (left_ == Left::nothing || forsaken_.load()) return;
  try {
    if (left_ == Left::steps) end_with_process();
  } catch (...) {
    error_ = std::current_exception();
  }
  try {
    end();
  } catch (const std::exception&) {  // no thread is left to report it again
  }
}

std::optional<AsyncTask::Next> AsyncTask::take_step() {
  std::optional<Next> next;
  stepping_thread_.store(std::this_thread::get_id());
  try {
    next = step();
  } catch (...) {
    error_ = std::current_exception();
  }
  stepping_thread_.store({});
  return next;
}

/// If report() throws, the background thread tries again later.
void AsyncTask::end() {
  left_ = Left::report;
  report(std::move(error_));
  forget();
  left_ = Left::nothing;
}

/// Returns false when the process ends.
bool AsyncTask::schedule(Clock::time_point due) {
  const MutexLock lock(thread_mutex_);
  auto relay = relay_.lock();
  if (!relay) relay_ = relay = std::make_shared<Relay>(shared_from_this());
  return thread_->schedule(relay, {due, Clock::now()});
}

/// Moves the task to the thread of the next server. Returns false if that is this thread, or can't
/// be started.
bool AsyncTask::go_on_elsewhere(const Next& next) {
  try {
    Scheduler& other = next.server->acquiring();
    const MutexLock lock(thread_mutex_);
    if (thread_ == &other) return false;
    const auto relay = std::make_shared<Relay>(shared_from_this());
    if (!other.schedule(relay, {next.due, next.due})) return false;
    thread_ = &other;
    relay_ = relay;
    return true;
  } catch (const std::exception&) {
    return false;
  }
}

bool AsyncTask::is_current(const Relay& relay) {
  const MutexLock lock(thread_mutex_);
  return relay_.lock().get() == &relay;
}

}  // namespace memcachedlock::detail
