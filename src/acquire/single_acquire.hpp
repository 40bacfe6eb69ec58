// The acquire of a key at one server: a whole lock, or one replica of a majority.
#pragma once

#include <optional>
#include <span>

#include "../waiting/backoff.hpp"
#include "../waiting/local_queue.hpp"
#include "acquire_at_homes.hpp"
#include "key_acquire.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// Waits in the local queue, asks memcached when it is the first there, and pauses between polls.
class SingleAcquire final : public KeyAcquire {
 public:
  SingleAcquire(const SharedSpec& spec, const OwnerId& owner, Wait& wait);
  /// Leaves the queue by a request, unless abandon() was called.
  ~SingleAcquire() override;

  void abandon() noexcept override;
  [[nodiscard]] Server& server() const override { return at_homes_.server(); }

  /// Returns the contender, if its first request may be sent before the first step, together with
  /// those of other keys (Contender::prefetch()). That step then acts on the answer.
  [[nodiscard]] Contender* contender_to_prefetch();
  /// Returns the contender if it has such an answer, on which no step has acted.
  [[nodiscard]] Contender* prefetched_contender() noexcept;

 private:
  enum class Step { retry_now, wait, done };

  std::optional<Pending> advance(bool cancelled) override;
  void forget_parent() noexcept override;
  [[nodiscard]] const LockAt& lock_at() const noexcept override { return at_homes_.lock(); }

  /// Returns when the next step is due; nothing if the acquire has ended.
  std::optional<Clock::time_point> take_turn(bool cancelled);
  /// Returns whether the acquire waits in the local queue. It does not if other threads or
  /// processes share its owner, because it may then re-enter a lock that waiters ahead of it can't
  /// get.
  [[nodiscard]] bool uses_local_queue() const;
  [[nodiscard]] bool is_my_turn();
  /// Makes one attempt, with the lock that another thread has handed over, if any. Reports its
  /// errors to the observer.
  Step attempt(HandedOverLock* given);
  Step try_acquire(HandedOverLock* given);
  Step act_on(AcquireAtHomes::Result&& result);
  /// To be called while Unavailable is handled, for OnUnavailable::retry.
  Step retry_later(const Error& error);
  Step pause_for(Clock::duration time);
  Step back_off(const Contention& contention);
  /// Returns the entry in the queue, if no other thread takes it over.
  std::optional<QueueEntry> leave_local_queue() noexcept;

  const OwnerId& owner_;
  AcquireAtHomes at_homes_;
  std::optional<LocalQueue::Waiter> waiter_;
  Backoff backoff_;
  bool continues_ = false;  // the next step is due at once, perhaps in another thread
  bool has_asked_ = false;
  bool keeps_own_entry_ = false;       // outside the local queue, after an outage
  std::exception_ptr outage_;          // the error of the last attempt, if another one is to follow
  Clock::time_point poll_at_{};        // outside the local queue
  Clock::time_point due_ = started();  // when the next step is due
};

}  // namespace memcachedlock::detail
