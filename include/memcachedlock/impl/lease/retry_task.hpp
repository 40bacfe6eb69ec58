// Retries a request in the background that should succeed before the process exits.
#pragma once

#include <functional>
#include <thread>
#include <utility>

#include "../net/probe.hpp"
#include "../platform/scheduler.hpp"
#include "../server/request_scopes.hpp"

namespace memcachedlock::detail {

/// Calls a function every 250 ms until it returns true. At process exit, pending RetryTasks keep
/// trying for up to one minute in total. If the server refuses connections, they stop after one
/// second, which is long enough for memcached to restart.
class RetryTask final : public Scheduler::Task, public std::enable_shared_from_this<RetryTask> {
 public:
  /// Makes one attempt, and returns true if no retry is needed. `is_within_exit_deadline` is false
  /// when the time allowed at process exit has run out. The attempt must then return true without
  /// sending a request.
  using Attempt = std::function<bool(bool is_within_exit_deadline)>;

  RetryTask(ServerAddress server, Attempt attempt)
      : server_(std::move(server)), attempt_(std::move(attempt)) {}

  /// Schedules the first attempt after a short delay. Throws if no thread can be started.
  void schedule_on(Scheduler& scheduler) {
    if (!scheduler.schedule(shared_from_this(), Scheduler::Times::at(next_attempt_at_))) on_stop();
  }

  std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
    if (make_attempt(/*is_within_exit_deadline=*/true)) return std::nullopt;
    return Scheduler::Times::at(next_attempt_at_);
  }

  void on_stop() override {
    static const auto exit_began_at = Clock::now();
    const auto is_within_exit_deadline = [&] {
      const auto time_since_exit_began = Clock::now() - exit_began_at;
      if (time_since_exit_began < std::chrono::seconds(1)) return true;
      return time_since_exit_began < std::chrono::minutes(1) &&
             !refuses_connections(server_, retry_interval);
    };
    while (!make_attempt(is_within_exit_deadline())) std::this_thread::sleep_for(retry_interval);
  }

 private:
  static constexpr std::chrono::milliseconds retry_interval{250};

  bool make_attempt(bool is_within_exit_deadline) {
    const FailFastScope scope(next_attempt_at_);
    const bool is_done = attempt_(is_within_exit_deadline);
    next_attempt_at_ = Clock::now() + retry_interval;
    return is_done;
  }

  const ServerAddress server_;
  const Attempt attempt_;
  Clock::time_point next_attempt_at_ = Clock::now() + retry_interval;
};

}  // namespace memcachedlock::detail
