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

/// The watchdog task that aborts this process's overdue requests. Each time limit is split in two
/// halves, and the second half starts only when this task sees the first one expire. A pause of the
/// whole process (such as CPU throttling) therefore cannot use up the limit of a request that has
/// not been sent yet.
class RequestDeadline::Watch final : public Scheduler::Task,
                                     public std::enable_shared_from_this<Watch> {
 public:
  static Watch& instance() {
    struct Singleton {
      const std::shared_ptr<Watch> watch = std::make_shared<Watch>();
    };
    static constinit PerProcessForever<Singleton> singleton;
    return *singleton.get().watch;
  }

  void begin(Connection& connection, Clock::time_point now, std::chrono::milliseconds limit) {
    const Clock::duration half = limit.count() * std::chrono::microseconds(500);
    const auto deadline = now + half;
    {
      const MutexLock lock(mutex_);
      requests_.push_back({&connection, deadline, half});
      latest_half_ = half;
      if (next_check_ <= deadline) return;
      // Set before the task is scheduled, because run() may be called at once.
      next_check_ = deadline;
    }
    try {
      Scheduler::watchdog().schedule(shared_from_this(), {deadline, deadline});
    } catch (...) {  // the watchdog thread could not be created
      on_stop();
      (void)end(&connection);
      throw;
    }
  }

  /// Stops watching a request. Returns false if it was aborted, possibly after its response
  /// arrived.
  bool end(const Connection* connection) noexcept {
    const MutexLock lock(mutex_);
    const auto found = std::ranges::find(requests_, connection, &Request::connection);
    assert(found != requests_.end());
    const bool is_aborted = found->is_aborted;
    requests_.erase(found);
    return !is_aborted;
  }

  std::optional<Scheduler::Times> run(std::chrono::milliseconds) override {
    const MutexLock lock(mutex_);
    const auto now = Clock::now();
    next_check_ = Clock::time_point::max();
    for (Request& request : requests_) {
      if (request.is_aborted) continue;
      if (request.deadline <= now) request.deadline = now + std::exchange(request.second_half, {});
      if (request.deadline <= now) {
        request.is_aborted = true;
        request.connection->abort_request();
      } else {
        next_check_ = std::min(next_check_, request.deadline);
      }
    }
    // If there was a request since the last check, stay scheduled even if none is in flight, so
    // that the next request does not have to wake the watchdog thread.
    if (const auto half = std::exchange(latest_half_, {}); half.count() > 0)
      next_check_ = std::min(next_check_, now + half);
    if (next_check_ == Clock::time_point::max()) return std::nullopt;
    return Scheduler::Times::at(next_check_);
  }

  /// Makes the next request schedule the task again.
  void on_stop() override {
    const MutexLock lock(mutex_);
    next_check_ = Clock::time_point::max();
  }

 private:
  struct Request {
    Connection* connection;
    Clock::time_point deadline;   // when the current half of the limit expires
    Clock::duration second_half;  // zero once the second half has begun
    bool is_aborted = false;
  };
  Mutex mutex_;
  std::vector<Request> requests_ MCL_GUARDED_BY(mutex_);
  Clock::time_point next_check_ MCL_GUARDED_BY(mutex_) = Clock::time_point::max();
  // Half the limit of the latest request, or zero if there was no request since the last check.
  Clock::duration latest_half_ MCL_GUARDED_BY(mutex_){};
};

RequestDeadline::RequestDeadline(Connection& connection, std::chrono::milliseconds limit)
    : watch_(Watch::instance()), connection_(&connection) {
  watch_.begin(connection, Clock::now(), limit);
}

RequestDeadline::~RequestDeadline() { (void)end(); }

bool RequestDeadline::end() noexcept {
  const Connection* const ended = std::exchange(connection_, nullptr);
  return ended == nullptr || watch_.end(ended);
}

}  // namespace memcachedlock::detail
