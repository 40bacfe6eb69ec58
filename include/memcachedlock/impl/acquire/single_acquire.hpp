// Acquires a key on one server, either as an ordinary lock or as one replica of a majority lock.
//
// Waiters queue in two places. The threads of one process line up in its local queue
// (waiting/local_queue.hpp), and the thread at the front represents them in the queue in memcached,
// where its place is called a queue entry.
#pragma once

#include <optional>

#include "../waiting/backoff.hpp"
#include "../waiting/local_queue.hpp"
#include "joint_acquire.hpp"
#include "key_acquire.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// Acquires one key on one server. If the key is contended, waits behind the other threads of this
/// process (in the local queue), and then polls memcached with backoff.
class SingleAcquire final : public KeyAcquire {
 public:
  SingleAcquire(const SharedSpec& spec, const OwnerId& owner, WaitContext& wait);
  /// Sends a request to leave the queue in memcached, unless abandon() was called.
  ~SingleAcquire() override;

  void abandon() noexcept override;
  [[nodiscard]] Server& server() const override { return joint_acquire_.server(); }

  /// Returns whether other threads of this process are ahead of this acquire, which has not
  /// started.
  [[nodiscard]] bool must_wait_for_local_threads() const;
  /// Lets a multi-key lock send the first requests for all its keys in one round trip
  /// (prefetch_locks()). Returns the Contender that builds this key's request, or null if the
  /// key must not be included. The first step of this acquire then handles the response.
  [[nodiscard]] Contender* contender_to_prefetch();
  /// Returns the contender if it has a prefetched response that no step has handled yet, or null.
  [[nodiscard]] Contender* prefetched_contender() noexcept;

 private:
  /// What the acquire does after one attempt to lock the key. `paused` means that the acquire is
  /// waiting for the restart pause (the 1.5 s in which only earlier holders may lock), during which
  /// it cannot time out.
  enum class NextAction { retry_now, wait, paused, done };
  /// How the acquire spends the time until its next step.
  enum class Sleep {
    /// Sleeps on its own until `poll_at_`, or until it is notified that it got the lock. A new
    /// acquire starts in this state with `poll_at_` in the past.
    until_poll,
    /// Sleeps in this process's queue of waiters for the key until that queue wakes it.
    in_local_queue,
    /// Does not sleep, because an asynchronous acquire was redirected to another server and
    /// continues immediately in that server's thread pool.
    none
  };
  /// What happens to this acquire's place in the queue in memcached when it leaves the local queue.
  enum class QueueEntryPolicy {
    pass_to_next_thread,  ///< The next waiting thread takes over the queue position.
    keep_during_outage    ///< The acquire keeps the position and waits on its own.
  };

  std::optional<NextStep> advance(bool cancelled) override;
  void reset_after_fork() noexcept override;
  [[nodiscard]] const RoutedLock& routed_lock() const noexcept override {
    return joint_acquire_.lock();
  }

  [[nodiscard]] Sleep sleep() const noexcept;
  /// Returns when the next step is due, or nullopt if the acquire has finished.
  std::optional<Clock::time_point> run_step(bool cancelled);
  /// Returns false if this step must not send a request to memcached.
  [[nodiscard]] bool prepare_attempt();
  /// Returns whether the local queue lets this waiter send a request now.
  bool prepare_poll();
  /// Makes one attempt and handles its errors. `handed_off` is a lock that another thread of this
  /// process has passed directly to this acquire, or null.
  NextAction attempt(HandedOffLock* handed_off);
  NextAction try_acquire(HandedOffLock* handed_off);
  NextAction handle_result(JointAcquire::Result&& result);

  /// Returns whether the acquire may wait behind other threads in the local queue. It may not if
  /// other threads or processes use the same owner. Once that owner got the lock, this acquire
  /// should reenter it, but would be stuck behind threads that are waiting for the owner's release.
  [[nodiscard]] bool uses_local_queue() const;
  /// Returns whether the owner already has a lease on this key, which may have been lost.
  [[nodiscard]] bool is_nested() const;
  /// Joins the local queue if the key is contended. Returns true if the acquire must now wait there
  /// instead of sending a request.
  [[nodiscard]] bool join_local_queue_if_contended();
  [[nodiscard]] Contender::QueueJoinPolicy queue_join_policy() const;
  NextAction back_off(const Contention& contention);
  NextAction pause_for(Clock::duration time);
  NextAction wait_for_restart_guard(const BlockedByGuard& blocked_by_guard);
  [[nodiscard]] bool is_too_late_for_async_attempt() const;

  /// Handles the error according to LockOptions::on_unavailable, or rethrows it. Both
  /// handle_error() and retry_later() must be called from within a catch block.
  NextAction handle_error(const Error& error);
  NextAction retry_later(const Error& error);

  [[noreturn]] void end_as_cancelled();
  /// Reports the timeout. If the last attempt failed because of an outage, rethrows that error.
  void end_as_timed_out();
  /// Leaves the local queue. If the process has a place in the queue in memcached that no other
  /// thread takes over, returns that place, and the caller must remove it.
  std::optional<QueueEntry> leave_local_queue() noexcept;

  const OwnerId& owner_;
  // Sends the lock requests to the key's server, or to both its old and new server while the server
  // list is being changed.
  JointAcquire joint_acquire_;
  // This acquire's place in the local queue, if it has joined.
  std::optional<LocalQueue::Waiter> waiter_;
  QueueEntryPolicy queue_entry_policy_ = QueueEntryPolicy::pass_to_next_thread;
  Backoff backoff_;
  // Whether the current attempt must continue in the thread pool of another server.
  bool is_switching_server_ = false;
  // Whether a request has been sent. If so, an asynchronous acquire sends no further request after
  // its deadline.
  bool has_sent_request_ = false;
  // The error of the last attempt, while the acquire is retrying through an outage.
  std::exception_ptr outage_error_;
  // How many waiting threads may follow this one, once it has got the lock.
  std::size_t free_slots_ = 0;
  // When to poll memcached next. Unused while the acquire is in the local queue, which keeps its
  // own poll time.
  Clock::time_point poll_at_{};
  // When the next step is due.
  Clock::time_point next_step_due_ = started();
};

}  // namespace memcachedlock::detail
