// The local queue of a lock is the FIFO queue of this process's threads that are waiting for it.
// Only the first waiter, or the leading waiters that can hold the lock together, send requests. A
// holder hands the lock directly to the first waiter without releasing it in between. This is lock
// cohorting: Dice, Marathe, Shavit, "Lock Cohorting: A General Technique for Designing NUMA Locks",
// PPoPP 2012.
//
// The first waiter represents the process in the queue in memcached, where its place is called a
// queue entry. It does not join that queue while a thread of this process holds the lock. Every
// release wakes the first waiter, which also polls (backoff.hpp). The other waiters sleep until
// they are woken or their deadline passes. Timers stop while the machine is suspended, so one
// waiter checks the clock once per second and wakes any waiters that are overdue.
//
// A thread that wants an exclusive lock also joins the local queue while another thread's request
// for that lock is in flight, so that the threads do not need one connection each. Acquires that
// are delayed by a restart or flush of memcached do not join. Neither do acquires whose owner is
// shared with other threads or processes, because they must be able to proceed reentrantly as soon
// as one of those gets the lock.
#pragma once

#include <functional>
#include <list>
#include <memory>
#include <optional>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "../spec/lock_spec.hpp"
#include "handoff_data.hpp"

namespace memcachedlock::detail {

/// The threads of this process that are waiting for one lock. Thread-safe. If no thread of the
/// process is waiting for any lock, each call costs only one atomic load.
class LocalQueue {
 public:
  class Waiter;
  class Claim;

  /// Whether a thread of this process is waiting for the lock. May miss a thread that is joining
  /// concurrently.
  static bool has(const LockSpec& spec);
  /// Reserves the first waiter, if it is asleep, so that the caller can hand the lock directly to
  /// it. No other holder can hand the lock to that waiter while the returned Claim exists.
  static std::optional<Claim> claim(const LockSpec& spec);
  /// Lets the first waiter poll at once, because the lock may be free.
  static void wake(const LockSpec& spec);

 private:
  struct Node;
  static std::shared_ptr<LocalQueue> find(const LockSpec& spec);
  /// Wakes the waiters whose sleep should have ended.
  void wake_overdue_waiters(Clock::time_point now) MCL_REQUIRES(mutex_);
  /// Lets up to `count` leading waiters with this capacity send their requests concurrently. If
  /// they went one at a time, each would take a round trip, and new ones could arrive faster than
  /// the queue drains.
  void wake_leading_waiters(Capacity capacity, std::size_t count) MCL_REQUIRES(mutex_);

  Mutex mutex_{Mutex::list};
  std::list<std::shared_ptr<Node>> waiters_ MCL_GUARDED_BY(mutex_);
  // When the first waiter may next poll memcached.
  Clock::time_point first_waiter_poll_at_ MCL_GUARDED_BY(mutex_){};
  // Counts calls to wake(), so that a waiter notices one that arrives during its poll.
  unsigned wake_count_ MCL_GUARDED_BY(mutex_) = 0;
  // The one sleeping waiter that checks the clock once per second on behalf of all waiters.
  const Node* clock_checking_waiter_ MCL_GUARDED_BY(mutex_) = nullptr;
  // The place in the queue in memcached that a waiter left to the next waiter when it gave up.
  std::optional<QueueEntry> inheritable_queue_entry_ MCL_GUARDED_BY(mutex_);
};

/// One waiter's place in the local queue. Used by one thread at a time, although any thread may
/// invoke its `wake` callback.
class LocalQueue::Waiter {
 public:
  /// The queue position and the lock that the waiter may still have in memcached after dequeue().
  /// The caller must remove them.
  struct EntriesToRemove {
    /// The waiter's place in the queue in memcached, if no other waiter took it over.
    std::optional<QueueEntry> queue_entry;
    std::optional<QueueEntry>
        unused_handed_off_lock;  ///< A lock that was handed to the waiter but never used.
  };

  /// `wake` is called whenever the sleep may have to end. It can run in any thread, with the
  /// queue's mutex held.
  Waiter(LockRequest lock_request, std::function<void()> wake);
  ~Waiter();
  Waiter(const Waiter&) = delete;
  Waiter& operator=(const Waiter&) = delete;

  /// Whether this waiter may send a request now.
  [[nodiscard]] bool may_poll();
  /// False if the last may_poll() found other threads ahead of this one. Only the thread at the
  /// front may stay in the queue in memcached.
  [[nodiscard]] bool is_at_front() const noexcept { return is_at_front_; }
  /// Takes over the place in the queue in memcached that a departed waiter left behind. Returns
  /// nullopt if there is none or this waiter is not at the front.
  [[nodiscard]] std::optional<QueueEntry> take_queue_entry();
  /// Sets how long the waiter pauses before it polls memcached again. Called after a request has
  /// failed to acquire the lock.
  void poll_after(Clock::duration pause);
  struct Sleep {
    std::optional<Clock::time_point> limit = {};
    bool should_end_now = false;          ///< End the sleep now, unless a handoff is in progress.
    bool is_queued_in_memcached = false;  ///< The waiter has also joined the queue in memcached.
  };
  /// Marks the waiter as asleep, but leaves the actual blocking to the caller. Returns the time at
  /// which the caller must call this function again (or earlier, if `wake` is invoked). Returns
  /// nullopt when the sleep is over, because the waiter may poll, `sleep.limit` has passed,
  /// `sleep.should_end_now` is set, or the lock was handed off in `handoff`. No other member
  /// function may be called until the sleep is over.
  [[nodiscard]] std::optional<Clock::time_point> sleep_until_woken(const Sleep& sleep,
                                                                   std::optional<Handoff>& handoff);
  /// Why a waiter leaves the queue. If it has acquired the lock, the next waiter delays its poll,
  /// because it expects the lock to be handed to it directly.
  enum class Outcome { acquired, gave_up };
  /// Leaves the queue, and passes `queue_entry` to the next waiter if that waiter can use it.
  /// `free_slots` is the number of further holders for which the acquired lock has room.
  /// Idempotent.
  [[nodiscard]] EntriesToRemove dequeue(std::optional<QueueEntry> queue_entry, Outcome outcome,
                                        std::size_t free_slots = 0);

 private:
  /// Returns the time until which the waiter should keep sleeping, or nullopt if the sleep is over.
  [[nodiscard]] std::optional<Clock::time_point> next_wake_time(const Sleep& sleep) const
      MCL_REQUIRES(queue_->mutex_);
  [[nodiscard]] std::optional<Handoff> end_sleep() MCL_REQUIRES(queue_->mutex_);
  [[nodiscard]] bool is_first() const MCL_REQUIRES(queue_->mutex_);
  /// Sets when the next waiter polls, now that this one holds the lock.
  void schedule_next_waiter_poll(Node& next) MCL_REQUIRES(queue_->mutex_);

  std::shared_ptr<LocalQueue> queue_;
  // Detects a fork, because a child must not touch its parent's queue.
  const unsigned process_generation_;
  // Shared with any holder that is in the middle of handing the lock to this waiter (see Claim).
  const std::shared_ptr<Node> node_;
  // Guarded by the queue's mutex.
  std::list<std::shared_ptr<Node>>::iterator position_;
  unsigned wake_count_at_last_poll_ = 0;
  bool is_at_front_ = true;
  bool is_dequeued_ = false;
};

/// A holder's exclusive right to hand the lock to a sleeping waiter. If the claim is destroyed
/// without deliver(), the waiter resumes its normal sleep.
class LocalQueue::Claim {
 public:
  Claim(std::shared_ptr<LocalQueue> queue, std::shared_ptr<Node> node) noexcept;
  Claim(Claim&& other) noexcept = default;
  Claim& operator=(Claim&&) = delete;
  ~Claim();
  [[nodiscard]] const LockRequest& lock_request() const noexcept;
  /// Whether the waiter has also joined the queue in memcached.
  [[nodiscard]] bool is_queued() const noexcept;
  /// Hands the lock off. Returns false if the waiter has left the queue meanwhile, in which case
  /// nobody has received the lock.
  [[nodiscard]] bool deliver(Handoff handoff);

 private:
  std::shared_ptr<LocalQueue> queue_;
  std::shared_ptr<Node> node_;
};

}  // namespace memcachedlock::detail
