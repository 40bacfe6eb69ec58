// Acquires a key on one server, either as an ordinary lock or as one replica of a majority lock.
//
// Waiters queue in two places. The threads of one process line up in its local queue
// (waiting/local_queue.hpp), and the thread at the front represents them in the queue in memcached,
// where its place is called a queue entry.
#pragma once

#include <optional>
#include <span>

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

  /// Lets a multi-key lock send the first requests for all its keys in one round trip
  /// (Contender::prefetch()). Returns the Contender that builds this key's request, or null if the
  /// key must not be included. The first step of this acquire then handles the response.
  [[nodiscard]] Contender* contender_to_prefetch();
  /// Returns the contender if it has a prefetched response that no step has handled yet, or null.
  [[nodiscard]] Contender* prefetched_contender() noexcept;

 private:
  /// The outcome of an attempt. `paused` means that the acquire is waiting for the restart pause
  /// (the 1.5 s in which only earlier holders may lock), during which it cannot time out.
  enum class Step { retry_now, wait, paused, done };
  /// How the acquire spends the time until its next step.
  enum class Sleep {
    /// Sleeps outside the local queue until `poll_at_` or a notification. A new acquire starts in
    /// this state with `poll_at_` in the past.
    until_poll,
    /// Sleeps until the local queue wakes it.
    in_local_queue,
    /// Does not sleep, because an asynchronous acquire was redirected to another server and
    /// continues immediately in that server's thread pool.
    none
  };
  /// What happens to this acquire's place in the queue in memcached when it leaves the local queue.
  enum class QueueEntryPolicy {
    pass_to_next_thread,  ///< The next thread in the local queue adopts the entry.
    keep_during_outage    ///< The acquire keeps the entry and stays outside the local queue.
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
  /// Makes one attempt and handles its errors. `handed_over` is a lock that another thread of this
  /// process has passed directly to this acquire, or null.
  Step attempt(HandedOverLock* handed_over);
  Step try_acquire(HandedOverLock* handed_over);
  Step handle_result(JointAcquire::Result&& result);

  /// Returns whether the acquire may wait behind other threads in the local queue. It may not if
  /// its owner is shared with other threads or processes. One of those could get the lock, which
  /// would let this acquire reenter it, but the acquire would be stuck behind waiters that are
  /// still blocked.
  [[nodiscard]] bool uses_local_queue() const;
  /// Joins the local queue if the key is contended. Returns true if the acquire must now wait there
  /// instead of sending a request.
  [[nodiscard]] bool queues_behind_other_threads();
  [[nodiscard]] Contender::QueueJoinPolicy queueing() const;
  Step back_off(const Contention& contention);
  Step pause_for(Clock::duration time);
  Step wait_for_guard(const Contender::BlockedByGuard& guarded);
  [[nodiscard]] bool is_too_late_for_async_attempt() const;

  /// Handles the error according to LockOptions::on_unavailable, or rethrows it. Both
  /// handle_error() and retry_later() must be called from within a catch block.
  Step handle_error(const Error& error);
  Step retry_later(const Error& error);

  [[noreturn]] void end_as_cancelled();
  /// Reports the timeout. If the last attempt failed because of an outage, rethrows that error.
  void end_as_timed_out();
  /// Leaves the local queue. If the process has a place in the queue in memcached that no other
  /// thread takes over, returns that place, and the caller must remove it.
  std::optional<QueueEntry> leave_local_queue() noexcept;

  const OwnerId& owner_;
  // Sends the requests, to two servers if a server list change requires that.
  JointAcquire joint_acquire_;
  // This acquire's place in the local queue, if it has joined.
  std::optional<LocalQueue::Waiter> waiter_;
  QueueEntryPolicy entry_policy_ = QueueEntryPolicy::pass_to_next_thread;
  Backoff backoff_;
  // Whether the current attempt must continue in the thread pool of another server.
  bool is_redirected_ = false;
  // Whether a request has been sent. If so, an asynchronous acquire sends no further request after
  // its deadline.
  bool has_sent_request_ = false;
  // The error of the last attempt, while the acquire is retrying through an outage.
  std::exception_ptr outage_;
  // When to poll next. Used only outside the local queue.
  Clock::time_point poll_at_{};
  // When the next step is due.
  Clock::time_point due_ = started();
};

}  // namespace memcachedlock::detail
