// The interface between an operation and its driver (ThreadDriver or AsyncDriver). The driver runs
// the operation in steps and does the waiting between them.
#pragma once

#include <algorithm>
#include <exception>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "../platform/clock.hpp"
#include "../platform/scheduler.hpp"
#include "../server/server.hpp"
#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// The outcome of a single-key acquire that failed because of an outage and has not been reported
/// yet.
struct DeferredOutcome {
  RoutedLock lock;
  Clock::time_point started;
  bool is_contended;
  std::exception_ptr error;
};

/// Describes how an acquire waits. The driver supplies it, and all parts of the acquire share it.
struct WaitContext {
  WaitMode mode = WaitMode::no_wait;
  std::optional<Clock::time_point> deadline;  ///< Nullopt if the wait has no timeout.
  /// Makes the next step due immediately. Thread-safe and non-blocking.
  std::function<void()> wake;
  /// The thread_label() of the thread that started the acquire. Set only for event loops, whose
  /// steps run in other threads.
  std::string thread_label;
  Clock::time_point paused_until = {};
  /// Whether the acquire has waited for an outage to end, or for the restart guard of a key that
  /// its owner already holds.
  bool has_waited_for_server = false;
  /// Where to store outcomes instead of reporting them. Non-null if the call will wait for a turn
  /// during an outage, because it may then still get the lock or be cancelled.
  std::vector<DeferredOutcome>* deferred = nullptr;

  /// Extends the deadline by the restart pause of a server that has just started, and returns
  /// whether the acquire should wait for that pause. A callback in a background thread does not
  /// wait, because holders may need that thread to reclaim their locks.
  [[nodiscard]] bool wait_for_restart_pause(Clock::time_point end) {
    if (mode == WaitMode::no_wait && Scheduler::is_background()) return false;
    const auto from = std::max(Clock::now(), paused_until);
    if (!deadline || end <= from) return true;
    deadline = std::max(*deadline, from) + (end - from);
    paused_until = end;
    return true;
  }
  [[nodiscard]] bool is_over() const { return deadline && Clock::now() >= *deadline; }
  /// Returns when to wake up next while waiting until `time`. The result is capped by the deadline,
  /// and also by max_sleep because timers do not advance while the machine is suspended.
  [[nodiscard]] Clock::time_point next_check(Clock::time_point time) const {
    return std::min<Clock::time_point>({time, Clock::now() + max_sleep, deadline.value_or(time)});
  }
};

/// Says when and where an operation needs its next step.
struct NextStep {
  Clock::time_point due;  ///< The step runs earlier if WaitContext::wake is called.
  Server* server;  ///< The only server that the step may block on when it runs for an event loop.
  /// The socket to read for notifications until `due`. Null unless the acquire is in a record's
  /// queue.
  NotificationSocket* socket = nullptr;
  /// Whether the acquire has its place in the local queue, so that later acquires of the key may
  /// start without overtaking it.
  bool is_in_local_queue = false;

  static NextStep now_at(Server& server) { return {Clock::now(), &server}; }
};

/// A state machine that ThreadDriver or AsyncDriver runs. Used by one thread at a time.
class Operation {
 public:
  virtual ~Operation() = default;
  Operation(const Operation&) = delete;
  Operation& operator=(const Operation&) = delete;

  /// Sends a few requests, but never waits for another client. Returns nullopt when the operation
  /// has finished. An exception also finishes it.
  virtual std::optional<NextStep> step(bool cancelled) = 0;
  /// Ends the operation without sending a request. Any entries that it wrote are removed in the
  /// background.
  virtual void abandon() noexcept = 0;

 protected:
  Operation() = default;
};

}  // namespace memcachedlock::detail
