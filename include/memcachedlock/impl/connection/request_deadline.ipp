#include "request_deadline.hpp"

#include <algorithm>
#include <cassert>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"

namespace memcachedlock::detail {

/// The watchdog task that aborts this process's overdue requests. If the whole process is paused
/// (for example by CPU throttling), a time limit could expire before the request is even sent. Each
/// limit is therefore split into two halves, and the second half starts only when this task finds
/// that the first has expired. The task cannot run during a pause, so the request still has half of
/// its limit afterward.
class RequestDeadline::WatchdogTask final : public Scheduler::Task,
                                            public std::enable_shared_from_this<WatchdogTask> {
 public:
  static WatchdogTask& instance() {
    struct Singleton {
      const std::shared_ptr<WatchdogTask> task = std::make_shared<WatchdogTask>();
    };
    static constinit PerProcessForever<Singleton> singleton;
    return *singleton.get().task;
  }

  void begin(Connection& connection, Clock::time_point now, std::chrono::milliseconds limit) {
    const Clock::duration half_timeout = limit.count() * std::chrono::microseconds(500);
    const auto deadline = now + half_timeout;
    {
      const MutexLock lock(mutex_);
      requests_.push_back({&connection, half_timeout, now, deadline});
      last_request_half_timeout_ = half_timeout;
      if (next_check_at_ <= deadline) return;
      // Set before the task is scheduled, because run() may be called at once.
      next_check_at_ = deadline;
    }
    try {
      Scheduler::watchdog().schedule(shared_from_this(), {deadline, deadline});
    } catch (...) {  // the watchdog thread could not be created
      on_stop();
      (void)end(&connection);
      throw;
    }
  }

  /// Stops enforcing the time limit of the request on `connection`. Returns false if it was
  /// aborted, possibly after its response arrived.
  bool end(const Connection* connection) noexcept {
    const MutexLock lock(mutex_);
    const auto it = std::ranges::find(requests_, connection, &Request::connection);
    assert(it != requests_.end());
    const bool is_aborted = it->is_aborted;
    requests_.erase(it);
    return !is_aborted;
  }

  std::optional<Scheduler::Times> run(std::chrono::milliseconds) override {
    const MutexLock lock(mutex_);
    const auto now = Clock::now();
    next_check_at_ = Clock::time_point::max();
    for (Request& request : requests_) {
      if (request.is_aborted) continue;
      if (const auto restart = request.connection->deadline_restarted_at(); restart > request.began)
        request = {request.connection, request.half_timeout, restart,
                   restart + request.half_timeout};
      if (request.deadline <= now && !std::exchange(request.is_in_second_half, true))
        request.deadline = now + request.half_timeout;
      if (request.deadline <= now) {
        request.is_aborted = true;
        request.connection->abort_request();
      } else {
        next_check_at_ = std::min(next_check_at_, request.deadline);
      }
    }
    // If there was a request since the last check, stay scheduled even if none is in flight, so
    // that the next request does not have to wake the watchdog thread.
    if (const auto half_timeout = std::exchange(last_request_half_timeout_, {});
        half_timeout.count() > 0)
      next_check_at_ = std::min(next_check_at_, now + half_timeout);
    if (next_check_at_ == Clock::time_point::max()) return std::nullopt;
    return Scheduler::Times::at(next_check_at_);
  }

  /// Records that this watchdog task is no longer scheduled, so that the next request schedules it
  /// again.
  void on_stop() override {
    const MutexLock lock(mutex_);
    next_check_at_ = Clock::time_point::max();
  }

 private:
  struct Request {
    Connection* connection;
    Clock::duration half_timeout;
    Clock::time_point began;
    Clock::time_point deadline;  // when the current half of the request's time limit expires
    bool is_in_second_half = false;
    bool is_aborted = false;
  };
  Mutex mutex_;
  std::vector<Request> requests_ MCL_GUARDED_BY(mutex_);
  Clock::time_point next_check_at_ MCL_GUARDED_BY(mutex_) = Clock::time_point::max();
  // Half the time limit of the latest request, or zero if there was no request since the last
  // check.
  Clock::duration last_request_half_timeout_ MCL_GUARDED_BY(mutex_){};
};

RequestDeadline::RequestDeadline(Connection& connection, std::chrono::milliseconds limit)
    : watchdog_(WatchdogTask::instance()), connection_(&connection) {
  watchdog_.begin(connection, Clock::now(), limit);
}

RequestDeadline::~RequestDeadline() { (void)end(); }

bool RequestDeadline::end() noexcept {
  const Connection* const finished_connection = std::exchange(connection_, nullptr);
  return finished_connection == nullptr || watchdog_.end(finished_connection);
}

}  // namespace memcachedlock::detail
