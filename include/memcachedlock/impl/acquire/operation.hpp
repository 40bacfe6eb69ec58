// What the two drivers run: an operation in steps, between which it sleeps.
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

/// An acquire of one key that an outage has ended, and whose outcome is not reported yet.
struct DeferredOutcome {
  RoutedLock lock;
  Clock::time_point started;
  bool is_contended;
  std::exception_ptr error;
};

/// How an acquire waits. Its driver supplies this, and all parts of the acquire share it.
struct WaitContext {
  WaitMode mode = WaitMode::no_wait;
  std::optional<Clock::time_point> deadline;  ///< nothing if there is no limit
  /// Makes the next step due at once. Any thread may call it, and it does not block.
  std::function<void()> wake;
  /// For event loops, whose steps run elsewhere: the thread_label() of the thread that began the
  /// acquire.
  std::string thread_label;
  Clock::time_point paused_until = {};
  /// Whether the acquire has waited for an outage to end, or for the restart guard of a key that
  /// its owner already holds.
  bool has_waited_for_server = false;
  /// Set if the call waits for a turn after an outage, and so may still lock or be cancelled.
  std::vector<DeferredOutcome>* deferred = nullptr;

  /// Puts the deadline off by the pause at a server that has just started. A callback in a
  /// background thread does not wait, because holders may need that thread to come back.
  /// Returns whether the acquire waits for the pause.
  [[nodiscard]] bool wait_for_restart_pause(Clock::time_point end) {
    if (mode == WaitMode::no_wait && Scheduler::is_background()) return false;
    const auto from = std::max(Clock::now(), paused_until);
    if (!deadline || end <= from) return true;
    deadline = std::max(*deadline, from) + (end - from);
    paused_until = end;
    return true;
  }
  [[nodiscard]] bool is_over() const { return deadline && Clock::now() >= *deadline; }
  /// Returns when to look at the clock again on the way to `time`. That is within the deadline, and
  /// within max_sleep, because timers stand still while the machine is suspended.
  [[nodiscard]] Clock::time_point next_check(Clock::time_point time) const {
    return std::min<Clock::time_point>({time, Clock::now() + max_sleep, deadline.value_or(time)});
  }
};

/// Says when and where an operation needs its next step.
struct NextStep {
  Clock::time_point due;  ///< or earlier, after WaitContext::wake
  Server* server;         ///< the only server that the step may wait for on an event loop
  NotificationSocket* socket = nullptr;  ///< to be read until then, if the acquire is in a queue
  bool is_in_local_queue = false;        ///< so later acquires of the key may start

  static NextStep now_at(Server& server) { return {Clock::now(), &server}; }
};

/// A state machine that ThreadDriver or AsyncDriver runs. Used by one thread at a time.
class Operation {
 public:
  virtual ~Operation() = default;
  Operation(const Operation&) = delete;
  Operation& operator=(const Operation&) = delete;

  /// Makes a few requests, and waits for no other client. Returns nothing when the operation has
  /// ended. An exception ends it too.
  virtual std::optional<NextStep> step(bool cancelled) = 0;
  /// Ends the operation without a request. What it has written is removed in the background.
  virtual void abandon() noexcept = 0;

 protected:
  Operation() = default;
};

}  // namespace memcachedlock::detail
