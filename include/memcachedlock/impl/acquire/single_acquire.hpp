// The acquire of a key at one server: a whole lock, or one replica of a majority.
#pragma once

#include <optional>
#include <span>

#include "../waiting/backoff.hpp"
#include "../waiting/local_queue.hpp"
#include "joint_acquire.hpp"
#include "key_acquire.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// Waits in the local queue, asks memcached when it is the first there, and pauses between polls.
class SingleAcquire final : public KeyAcquire {
 public:
  SingleAcquire(const SharedSpec& spec, const OwnerId& owner, WaitContext& wait);
  /// Leaves the queue by a request, unless abandon() was called.
  ~SingleAcquire() override;

  void abandon() noexcept override;
  [[nodiscard]] Server& server() const override { return joint_acquire_.server(); }

  /// Returns the contender, if its first request may be sent before the first step, together with
  /// those of other keys (Contender::prefetch()). That step then acts on the answer.
  [[nodiscard]] Contender* contender_to_prefetch();
  /// Returns the contender if it has such an answer, on which no step has acted.
  [[nodiscard]] Contender* prefetched_contender() noexcept;

 private:
  /// How an attempt has ended. `paused` is a wait for the restart pause, which never times out.
  enum class Step { retry_now, wait, paused, done };
  /// How the acquire spends the time until its next step.
  enum class Sleep {
    until_poll,  ///< by itself, until `poll_at_` or a datagram; so does a new acquire, for no time
    in_local_queue,  ///< until that queue wakes it
    none             ///< an event loop goes on at once, in the thread of another server
  };
  /// What becomes of an entry in the record's queue if this acquire leaves the local queue.
  enum class QueueEntryIs {
    for_the_process,  ///< the next thread takes it over
    kept_over_outage  ///< the acquire keeps it, and stays outside the local queue
  };

  std::optional<NextStep> advance(bool cancelled) override;
  void reset_after_fork() noexcept override;
  [[nodiscard]] const RoutedLock& routed_lock() const noexcept override {
    return joint_acquire_.lock();
  }

  [[nodiscard]] Sleep sleep() const noexcept;
  /// Returns when the next step is due; nothing if the acquire has ended.
  std::optional<Clock::time_point> run_step(bool cancelled);
  /// Returns false if this step must not ask memcached.
  [[nodiscard]] bool prepare_attempt();
  /// Makes one attempt, with the lock that another thread has handed over, if any.
  Step attempt(HandedOverLock* given);
  Step try_acquire(HandedOverLock* given);
  Step handle_result(JointAcquire::Result&& result);

  /// Returns whether the acquire may wait in the local queue. It may not if other threads or
  /// processes share its owner, because it may then re-enter a lock that waiters ahead of it can't
  /// get.
  [[nodiscard]] bool uses_local_queue() const;
  /// Joins the local queue if that is due. Returns whether another thread there comes first.
  [[nodiscard]] bool queues_behind_other_threads();
  [[nodiscard]] Contender::Queueing queueing() const;
  Step back_off(const Contention& contention);
  Step pause_for(Clock::duration time);
  Step wait_for_guard(const Contender::BlockedByGuard& guarded);
  [[nodiscard]] bool is_too_late_for_loop() const;

  /// Acts on the error by LockOptions::on_unavailable, or throws it again. Must be called while the
  /// error is being handled, as must retry_later().
  Step handle(const Error& error);
  Step retry_later(const Error& error);

  [[noreturn]] void end_as_cancelled();
  /// Throws the error of the last attempt if an outage has lasted until now.
  void end_as_timed_out();
  /// Returns the entry in the queue, if no other thread takes it over.
  std::optional<QueueEntry> leave_local_queue() noexcept;

  const OwnerId& owner_;
  JointAcquire joint_acquire_;  // has the Contender; adds only a second server, during a move
  std::optional<LocalQueue::Waiter> waiter_;  // the place in the local queue, if any
  QueueEntryIs entry_ = QueueEntryIs::for_the_process;
  Backoff backoff_;
  bool is_redirected_ = false;         // see Sleep::none
  bool has_asked_ = false;             // see is_too_late_for_loop()
  std::exception_ptr outage_;          // the error of the last attempt, if another one is to follow
  Clock::time_point poll_at_{};        // outside the local queue
  Clock::time_point due_ = started();  // when the next step is due
};

}  // namespace memcachedlock::detail
