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
#include "../waiting/pending_call.hpp"

namespace memcachedlock::detail {

/// The failure of a single-key acquire during an outage, saved so that it can be reported to the
/// observer and the log later (see WaitContext::deferred).
struct DeferredOutcome {
  RoutedLock lock;
  Clock::time_point started;
  bool is_contended;
  std::exception_ptr error;
};

/// Whether an acquire that finds the lock held notifies the observer of the contention and of its
/// timeout.
enum class ContentionReport { by_this_acquire, by_later_wait };

/// Describes how an acquire waits. The driver supplies it, and all parts of the acquire share it.
struct WaitContext {
  WaitMode mode = WaitMode::no_wait;
  std::optional<Clock::time_point> deadline;  ///< Nullopt if the wait has no timeout.
  /// Makes the next step due immediately. Thread-safe and non-blocking.
  std::function<void()> wake;
  /// The thread_label() of the thread that started the acquire. Set only for event loops, whose
  /// steps run in other threads.
  std::string thread_label;
  /// The end of the last restart pause for which `deadline` was extended, so that no pause extends
  /// it twice.
  Clock::time_point last_restart_pause_end = {};
  std::optional<Clock::time_point> first_restart_pause_end = {};
  /// The time given to Locked::with_deadline(), after which the lock would be useless.
  std::optional<Clock::time_point> call_deadline = {};
  /// Whether the acquire had to wait because memcached was down, or because memcached was restarted
  /// or flushed while the owner held the key in an enclosing call. The enclosing call's lease may
  /// have expired during that wait.
  bool has_waited_for_server = false;
  /// If non-null, failures caused by an outage are stored here instead of being reported at once.
  /// Set for calls that take turns to run unlocked during an outage. While such a call waits for
  /// its turn, it may still get the lock or be cancelled, so its outcome is not yet known.
  std::vector<DeferredOutcome>* deferred = nullptr;
  /// If non-null, the acquire fails before its next request if an earlier call needs a turn. It
  /// would otherwise overtake that call if memcached has recovered in between.
  const PendingCall* queued_call = nullptr;
  ContentionReport contention_report = ContentionReport::by_this_acquire;

  /// Returns whether the acquire runs in a callback on one of the library's background threads.
  [[nodiscard]] bool is_in_callback() const {
    return mode == WaitMode::no_wait && Scheduler::is_background();
  }
  /// Extends the deadline, at most until `call_deadline`, so that the restart pause, which lasts
  /// until `end`, does not count against the wait timeout. Returns whether the acquire can wait for
  /// the pause to end. A callback must not wait, because this process may need its thread to
  /// reclaim its own locks during the pause.
  [[nodiscard]] bool wait_for_restart_pause(Clock::time_point end) {
    if (is_in_callback()) return false;
    const auto limit = call_deadline.value_or(Clock::time_point::max());
    const auto new_pause_start = std::max(Clock::now(), last_restart_pause_end);
    if (deadline && end > new_pause_start) {
      deadline = std::min(limit, std::max(*deadline, new_pause_start) + (end - new_pause_start));
      last_restart_pause_end = end;
    }
    return end < limit;
  }
  [[nodiscard]] bool has_deadline_passed() const { return deadline && Clock::now() >= *deadline; }
  /// Returns when to wake up next while waiting until `time`. The result is capped by the deadline,
  /// and also by max_sleep because timers do not advance while the machine is suspended.
  [[nodiscard]] Clock::time_point next_check(Clock::time_point time) const {
    return std::min<Clock::time_point>({time, Clock::now() + max_sleep, deadline.value_or(time)});
  }
};

/// Says when an operation's next step is due and which server it contacts.
struct NextStep {
  Clock::time_point due;  ///< The step runs earlier if WaitContext::wake is called.
  Server* server;  ///< The only server that the step may block on when it runs for an event loop.
  /// The socket on which the acquire is notified that it got the lock. The driver reads it until
  /// `due`. Null unless the acquire has joined the queue in memcached.
  NotificationSocket* socket = nullptr;
  /// Whether the acquire has joined this process's queue of waiters for the key. Its position is
  /// then fixed, so the driver can start later asynchronous acquires of the key without breaking
  /// FIFO order.
  bool is_in_local_queue = false;
  enum class Reason {
    wait,         ///< The acquire is waiting for its key.
    next_server,  ///< The acquire only moves on to its next server.
    new_batch  ///< The same, but the responses that a set has batched for later keys are outdated.
  };
  Reason reason = Reason::wait;

  static NextStep now_at(Server& server) { return {Clock::now(), &server}; }
  static NextStep continue_at(Server& server) {
    return {.due = Clock::now(), .server = &server, .reason = Reason::next_server};
  }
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
  /// Ends the operation without sending a request. Any locks or queue positions that it has in
  /// memcached are removed in the background.
  virtual void abandon() noexcept = 0;

 protected:
  Operation() = default;
};

}  // namespace memcachedlock::detail
