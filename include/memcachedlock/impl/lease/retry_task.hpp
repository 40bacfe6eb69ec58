// Retries a request in the background that should succeed before the process exits.
#pragma once

#include <functional>
#include <thread>
#include <utility>

#include "../net/probe.hpp"
#include "../platform/scheduler.hpp"
#include "../server/request_scopes.hpp"

namespace memcachedlock::detail {

/// Repeats an attempt until it returns true. At process exit, pending RetryTasks keep trying for up
/// to one minute in total. If the server refuses connections, they stop after one second, which is
/// enough to cover a restart.
class RetryTask final : public Scheduler::Task, public std::enable_shared_from_this<RetryTask> {
 public:
  /// Makes one attempt, and returns true if no retry is needed. `has_time` is false when the time
  /// allowed at process exit has run out. The attempt must then return true without sending a
  /// request.
  using Attempt = std::function<bool(bool has_time)>;

  RetryTask(ServerAddress server, Attempt attempt)
      : server_(std::move(server)), attempt_(std::move(attempt)) {}

  /// Schedules the first attempt after a short delay. Throws if no thread can be started.
  void start_in(Scheduler& pool) {
    if (!pool.schedule(shared_from_this(), Scheduler::Times::at(due_))) on_stop();
  }

  std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
    if (make_attempt(/*has_time=*/true)) return std::nullopt;
    return Scheduler::Times::at(due_);
  }

  void on_stop() override {
    static const auto began = Clock::now();
    const auto has_time = [&] {
      const auto waited = Clock::now() - began;
      if (waited < std::chrono::seconds(1)) return true;
      return waited < std::chrono::minutes(1) && !refuses_connections(server_, retry_interval);
    };
    while (!make_attempt(has_time())) std::this_thread::sleep_for(retry_interval);
  }

 private:
  static constexpr std::chrono::milliseconds retry_interval{250};

  bool make_attempt(bool has_time) {
    const FailFastScope scope(due_);
    const bool is_done = attempt_(has_time);
    due_ = Clock::now() + retry_interval;
    return is_done;
  }

  const ServerAddress server_;
  const Attempt attempt_;
  Clock::time_point due_ = Clock::now() + retry_interval;
};

}  // namespace memcachedlock::detail
