#include "memcachedlock/worker.hpp"

#include <fmt/format.h>
#include <unistd.h>

#include <atomic>
#include <cstdint>
#include <cstdlib>
#include <exception>
#include <mutex>
#include <thread>
#include <utility>

#include "../acquire/limits.hpp"
#include "../base/text.hpp"
#include "../lease/lease_view.hpp"
#include "../platform/process.hpp"
#include "../waiting/wait_warnings.hpp"
#include "check_options.hpp"
#include "lock_core.hpp"
#include "memcachedlock/detail/event_loop/async_acquire.hpp"
#include "memcachedlock/detail/interruptible_sleep.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/detail/thread_end.hpp"
#include "memcachedlock/detail/thread_name.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/lock_set.hpp"

namespace memcachedlock {

namespace {

using std::chrono::milliseconds;

LockOptions make_lock_options(const WorkerOptions& options) {
  LockOptions result;
  result.timeout = options.timeout;
  result.interval = options.interval;
  result.scope = options.scope;
  result.slots = options.slots;
  result.restart_guard = options.restart_guard;
  result.max_hold = options.max_hold;
  result.majority = options.majority;
  result.note = options.note;
  detail::check_options(result, LockType::lock);
  return result;
}

void check_worker_options(const WorkerOptions& options) {
  if (options.margin.count() < 0 || options.margin > options.timeout / 2) {
    throw InvalidOption(
        fmt::format("WorkerOptions::margin is {} ms; it must be from 0 to half of the timeout, {} "
                    "ms",
                    options.margin.count(), options.timeout.count() / 2));
  }
  constexpr milliseconds max_pause = std::chrono::hours(24 * 365);
  if (options.pause.count() <= 0 || options.pause > max_pause) {
    throw InvalidOption(
        fmt::format("WorkerOptions::pause is {} ms; it must be more than 0 and at most a year",
                    options.pause.count()));
  }
}

}  // namespace

class LockedWorker::State {
 public:
  State(const MemcachedClient& client, std::string_view key, Function function,
        const WorkerOptions& options)
      : worker_function_(std::move(function)),
        stop_margin_(options.margin.count() > 0 ? options.margin : options.timeout / 3),
        pause_between_runs_(options.pause),
        lock_(client, key, make_lock_options(options)),
        spec_(detail::LockRef(lock_).core().keys()->specs[0]) {}

  /// Starts the worker thread, which keeps the state alive until it exits. The thread gets no name,
  /// because the application's threads and child processes would inherit it.
  static void start(const std::shared_ptr<State>& state) {
    state->thread_ = std::jthread(
        [state](const std::stop_token& worker_stop_token) { state->run(worker_stop_token); });
  }

  void stop_thread() {
    thread_.request_stop();
    if (thread_.get_id() == std::this_thread::get_id() || is_in_stop_callback() ||
        is_reporting_loss()) {
      // The worker is being destroyed from its own function or from a stop callback. Joining the
      // thread would wait for this very call and deadlock, so the thread is left to exit by itself.
      thread_.detach();
    } else {
      thread_.join();
    }
  }
  /// Leaks the state on purpose. Used in a forked child, where the thread and the mutexes cannot be
  /// destroyed safely.
  void leak_in_forked_child(std::shared_ptr<State> self) noexcept {
    leaked_self_ = std::move(self);
  }
  [[nodiscard]] bool belongs_to_this_process() const {
    return process_generation_ == detail::process_generation();
  }

  [[nodiscard]] Lease lease() const {
    if (!belongs_to_this_process()) return {};
    const std::lock_guard guard(mutex_);
    return lease_;
  }
  [[nodiscard]] std::optional<std::chrono::system_clock::time_point> leading_since() const {
    if (!belongs_to_this_process()) return std::nullopt;
    const std::lock_guard guard(mutex_);
    return leading_since_;
  }
  [[nodiscard]] WorkerStatus status() const {
    if (!belongs_to_this_process()) return {WorkerState::failing, "a forked child has no worker"};
    // Call owns_lock() before locking the mutex, because it may detect that the lease is lost and
    // run the loss callback, which locks the mutex too.
    const bool is_leading = lease().owns_lock();
    const milliseconds restart_guard_remaining =
        is_leading ? milliseconds(0) : detail::restart_guard_left(detail::RoutedLock(spec_));
    const std::lock_guard guard(mutex_);
    const WorkerState healthy_state = is_leading ? WorkerState::leading : WorkerState::waiting;
    return {is_failing_ ? WorkerState::failing : healthy_state, last_error_, failure_count_,
            restart_guard_remaining};
  }
  void step_down() {
    if (!belongs_to_this_process()) return;
    std::optional<Leadership> leadership;
    {
      const std::lock_guard guard(mutex_);
      leadership = leadership_;
    }
    // The mutex must not be held here, because stop callbacks may call the worker.
    if (leadership) request_function_stop(*leadership, "the worker was asked to step down");
  }

 private:
  /// The state of one period of leadership, that is, one run of the application's worker function.
  /// `stop` asks the function to return, and `stop_reason` records why it was first asked.
  struct Leadership {
    std::stop_source stop;
    std::shared_ptr<std::atomic<const char*>> stop_reason =
        std::make_shared<std::atomic<const char*>>(nullptr);
  };

  /// Asks the application's worker function to stop. Its stop callbacks run in this thread, and may
  /// destroy the worker or exit the process.
  void request_function_stop(const Leadership& leadership, const char* reason) const {
    const char* expected_no_reason = nullptr;
    leadership.stop_reason->compare_exchange_strong(expected_no_reason, reason);
    const StopCallbackFrame frame{this, top_stop_callback_frame_};
    top_stop_callback_frame_ = &frame;
    std::stop_source(leadership.stop).request_stop();
    top_stop_callback_frame_ = frame.outer;
  }
  /// Reports `error`, and asks the worker function to stop.
  void fail_and_request_stop(const Leadership& leadership, const char* error) {
    report_failure(error);
    request_function_stop(leadership, error);
  }
  [[nodiscard]] bool is_in_stop_callback() const {
    const StopCallbackFrame* frame = top_stop_callback_frame_;
    while (frame != nullptr && frame->worker != this) frame = frame->outer;
    return frame != nullptr;
  }

  [[nodiscard]] bool is_reporting_loss() const {
    const Lease current_lease = lease();
    return current_lease.view_ != nullptr && current_lease.view_->is_reporting_loss();
  }

  /// If the worker function or an observer calls fork() and returns in the child, the child
  /// continues in the worker's loop. This function exits such a child. It cannot keep running,
  /// because mutexes that the parent's other threads held stay locked forever.
  void exit_if_forked() const {
    if (!belongs_to_this_process()) _exit(EXIT_SUCCESS);
  }

  void report_failure(std::string_view error) noexcept {
    if (!belongs_to_this_process()) return;
    detail::RoutedLock(spec_).warn(WarningKind::failing_worker, "the worker for \"{}\" failed: {}",
                                   spec_->key.text(), detail::without_library_prefix(error));
    record_failure_in_status(error);
  }
  void record_failure_in_status(std::string_view error) noexcept {
    const std::lock_guard guard(mutex_);
    if (!std::exchange(is_failing_, true)) ++failure_count_;
    last_error_ = detail::text_or_out_of_memory([&] { return error; });
  }

  /// Waits for the lock. If the worker's status is `failing`, a non-blocking attempt first checks
  /// whether memcached responds again, so that the status can be cleared. The blocking acquire
  /// cannot serve as that check, because it does not return while another process is the leader.
  void acquire(const std::stop_token& worker_stop_token) {
    const detail::StandbyScope standby;
    const bool is_held = status().state == WorkerState::failing &&
                         lock_.try_lock_for(milliseconds(0), worker_stop_token);
    if (belongs_to_this_process()) {
      const std::lock_guard guard(mutex_);
      is_failing_ = false;
    }

    if (!is_held) lock_.lock(worker_stop_token);
  }

  void run(const std::stop_token& worker_stop_token) {
    while (!worker_stop_token.stop_requested()) {
      try {
        acquire(worker_stop_token);
        const std::unique_lock held(lock_, std::adopt_lock);
        // An observer may have forked during the wait. The child drops its inherited hold and
        // exits.
        if (!belongs_to_this_process()) lock_.unlock();
        exit_if_forked();
        lead_and_report_errors(worker_stop_token);
      } catch (const Cancelled&) {
        exit_if_forked();
        return;
      } catch (const std::exception& error) {
        // The observer has already been notified. Retry after the pause.
        report_failure(error.what());
      }
      exit_if_forked();
      detail::interruptible_sleep(worker_stop_token, pause_between_runs_);
    }
  }

  void lead_and_report_errors(const std::stop_token& worker_stop_token) {
    try {
      run_as_leader(worker_stop_token);
    } catch (const std::exception& error) {  // Out of memory, or no thread could be started.
      report_failure(error.what());
      lock_.notify(EventKind::unavailable, 0, error.what());
    }
  }

  void run_as_leader(const std::stop_token& worker_stop_token) {
    const Leadership leadership;
    const Lease lease = lock_.lease();
    const std::stop_callback on_worker_stop(
        worker_stop_token, [&] { request_function_stop(leadership, "the worker is stopping"); });
    const std::stop_callback on_loss(
        lease.lost(), [&] { fail_and_request_stop(leadership, "the lease was lost"); });
    const std::jthread lease_watcher([&](const std::stop_token& watcher_stop_token) {
      detail::name_this_thread("mcl-lease");
      stop_function_before_expiry(lease, leadership, watcher_stop_token);
    });
    {
      const std::lock_guard guard(mutex_);
      lease_ = lease;
      leading_since_ = std::chrono::system_clock::now();
      leadership_ = leadership;
    }
    lock_.notify(EventKind::leading);
    exit_if_forked();
    std::string stop_reason;
    bool was_cancelled_by_stop = false;
    try {
      worker_function_(lease, leadership.stop.get_token());
    } catch (const std::exception& error) {
      stop_reason = fmt::format("the worker function threw: {}",
                                detail::without_library_prefix(error.what()));
      was_cancelled_by_stop =
          leadership.stop.stop_requested() && detail::is_instance_of<Cancelled>(error);
    } catch (...) {
      if (detail::is_thread_exiting()) throw;
      stop_reason = "the worker function threw an exception of unknown type";
    }
    exit_if_forked();
    // The worker reports a lost or expiring lease itself, so unlock() must not warn again.
    if (lease.remaining() <= stop_margin_)
      static_cast<detail::KeyLease&>(*lease.view_).note_reported_loss();
    if (!stop_reason.empty())
      was_cancelled_by_stop ? record_failure_in_status(stop_reason) : report_failure(stop_reason);
    {
      const std::lock_guard guard(mutex_);
      lease_ = {};
      leading_since_.reset();
      leadership_.reset();
    }
    if (const char* const reason = leadership.stop_reason->load();
        stop_reason.empty() && reason != nullptr)
      stop_reason = reason;
    lock_.notify(EventKind::stepped_down, 0, stop_reason);
    exit_if_forked();
  }

  /// Asks the worker function to stop once the remaining lease time falls to WorkerOptions::margin.
  void stop_function_before_expiry(const Lease& lease, const Leadership& leadership,
                                   const std::stop_token& watcher_stop_token) {
    while (!watcher_stop_token.stop_requested() && !leadership.stop.stop_requested()) {
      const milliseconds time_left = lease.remaining();
      if (time_left <= stop_margin_) {
        const auto& key_lease = static_cast<const detail::KeyLease&>(*lease.view_);
        const bool has_reached_max_hold =
            key_lease.valid_until() >= key_lease.renewal_policy().limit();
        if (!has_reached_max_hold)
          return fail_and_request_stop(leadership, "the lease was not renewed in time");

        // A healthy leader reaches max_hold too, so this is no cause for a warning.
        constexpr const char* reason = "WorkerOptions::max_hold was reached";
        record_failure_in_status(reason);
        return request_function_stop(leadership, reason);
      }
      detail::interruptible_sleep(watcher_stop_token, time_left - stop_margin_);
    }
  }

  /// A lock whose notify() is public, so that the worker can send its own events (such as
  /// `leading`) to the observer.
  class NotifyingLock : public LockSet {
   public:
    NotifyingLock(const MemcachedClient& client, std::string_view key, const LockOptions& options)
        : LockSet(client, {std::string(key)}, options, LockType::lock) {}
    using LockSet::notify;
  };

  /// A thread-local stack of the workers for which this thread is running stop callbacks. There may
  /// be several, because a stop callback of one worker may destroy another.
  struct StopCallbackFrame {
    const State* worker;
    const StopCallbackFrame* outer;
  };
  static thread_local const StopCallbackFrame* top_stop_callback_frame_;

  const Function worker_function_;
  const milliseconds stop_margin_;
  const milliseconds pause_between_runs_;
  const unsigned process_generation_ = detail::process_generation();
  mutable std::mutex mutex_;
  // `mutex_` guards the members from `lease_` through `failure_count_`.
  Lease lease_;
  std::optional<std::chrono::system_clock::time_point> leading_since_;
  std::optional<Leadership> leadership_;
  bool is_failing_ = false;
  std::string last_error_;
  std::uint64_t failure_count_ = 0;
  NotifyingLock lock_;  // used only by the worker thread
  const detail::SharedSpec spec_;
  std::jthread thread_;
  std::shared_ptr<State> leaked_self_;
};

thread_local const LockedWorker::State::StopCallbackFrame*
    LockedWorker::State::top_stop_callback_frame_ = nullptr;

LockedWorker::LockedWorker(const MemcachedClient& client, std::string_view key,
                           const WorkerOptions& options, Function function)
    : state_([&] {
        if (!function) throw InvalidOption("a LockedWorker was given an empty function");
        (void)make_lock_options(options);
        check_worker_options(options);
        return std::make_shared<State>(client, key, std::move(function), options);
      }()) {
  State::start(state_);
}

LockedWorker::~LockedWorker() {
  if (state_->belongs_to_this_process()) {
    state_->stop_thread();
  } else {
    // This is a forked child, where the parent's worker thread may have left any mutex locked.
    state_->leak_in_forked_child(state_);
  }
}

bool LockedWorker::is_leader() const { return state_->lease().owns_lock(); }
FencingToken LockedWorker::fencing_token() const {
  const FencingToken token = state_->lease().fencing_token();
  return token ? token : FencingToken::not_held();
}
WorkerStatus LockedWorker::status() const { return state_->status(); }
void LockedWorker::step_down() { state_->step_down(); }

std::optional<std::chrono::system_clock::time_point> LockedWorker::leading_since() const {
  return state_->leading_since();
}

}  // namespace memcachedlock
