// The local queue of a lock: the threads of this process that wait for it. They are served first
// come, first served, and only the first sends requests, or the first readers. A holder hands the
// lock over to the first without releasing it in between. This is lock cohorting: Dice, Marathe,
// Shavit, "Lock Cohorting: A General Technique for Designing NUMA Locks", PPoPP 2012.
//
// While a thread of this process holds the lock, the first waiter does not join the record's queue.
// Every release wakes it, and it also polls (backoff.hpp). The others sleep until they are woken,
// or until their limit. One of them reads the clock once a second for all, in case the machine has
// slept.
//
// A thread that wants an exclusive lock also joins the local queue while another one still asks for
// it, so that they don't need a connection each. Acquires that wait for a restart guard don't join.
// Nor do those whose owner is not the thread, because that owner may enter by another thread or
// process.
#pragma once

#include <functional>
#include <list>
#include <memory>
#include <optional>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "../spec/lock_spec.hpp"
#include "handoff.hpp"

namespace memcachedlock::detail {

/// Thread safe. If no thread of the process waits, a call reads only one counter.
class LocalQueue {
 public:
  class Waiter;
  class Claim;

  /// Whether a thread of this process waits for the lock. May miss one that begins just now.
  static bool has(const LockSpec& spec);
  /// Claims the first waiter, if it sleeps. No other holder can hand the lock over to it meanwhile.
  static std::optional<Claim> claim(const LockSpec& spec);
  /// Lets the first waiter poll at once, because the lock may be free.
  static void wake(const LockSpec& spec);

 private:
  struct Node;
  static std::shared_ptr<LocalQueue> find(const LockSpec& spec);
  /// Wakes the waiters whose sleep should have ended.
  void wake_overdue(Clock::time_point now) MCL_REQUIRES(mutex_);
  /// Lets the readers ahead of the first writer ask at once. One after the other, they would need a
  /// round trip each, and the queue might never drain.
  void wake_leading_readers() MCL_REQUIRES(mutex_);

  Mutex mutex_{Mutex::list};
  std::list<std::shared_ptr<Node>> nodes_ MCL_GUARDED_BY(mutex_);
  Clock::time_point poll_at_ MCL_GUARDED_BY(mutex_){};  // when the first waiter may poll
  unsigned wakes_ MCL_GUARDED_BY(mutex_) = 0;
  // The only sleeping waiter that checks the clock once a second, for all of them.
  const Node* timekeeper_ MCL_GUARDED_BY(mutex_) = nullptr;
  // The entry in the record's queue that a waiter left to the next one when it gave up.
  std::optional<QueueEntry> queue_entry_ MCL_GUARDED_BY(mutex_);
};

/// One waiter. Used by one thread at a time, except `wake`.
class LocalQueue::Waiter {
 public:
  /// What is left in the record, for the caller to remove.
  struct Leftovers {
    std::optional<QueueEntry> queue_entry;  ///< its entry, if no waiter took it over
    std::optional<QueueEntry> unused;       ///< a lock that was handed over to it, and not used
  };

  /// `wake` is called in any thread when the sleep may have to end, under the queue's mutex.
  Waiter(LockRequest lock_request, std::function<void()> wake);
  ~Waiter();
  Waiter(const Waiter&) = delete;
  Waiter& operator=(const Waiter&) = delete;

  /// Whether this waiter may send a request now.
  [[nodiscard]] bool may_poll();
  /// False if may_poll() has found it behind others. It must not stay in the record's queue then.
  [[nodiscard]] bool is_at_front() const noexcept { return is_at_front_; }
  /// The entry in the record's queue that another waiter has left to the first one.
  [[nodiscard]] std::optional<QueueEntry> take_queue_entry();
  /// Sets the pause before the next request, after one that did not acquire the lock.
  void poll_after(Clock::duration pause);
  struct Sleep {
    std::optional<Clock::time_point> limit = {};
    bool stop = false;    ///< end the sleep now, unless a holder has claimed the waiter
    bool queued = false;  ///< the waiter has an entry in the record's queue
  };
  /// Sleeps, by repeated calls. Returns when to call it again, at the latest; earlier if `wake` is
  /// called. Call nothing else until it returns nullopt. Then the waiter may poll, `limit` has
  /// passed, or the lock was handed over and is in `handoff`.
  [[nodiscard]] std::optional<Clock::time_point> sleep_until_woken(const Sleep& sleep,
                                                                   std::optional<Handoff>& handoff);
  /// After `acquired`, the next waiter expects a hand-over before it polls.
  enum class Outcome { acquired, gave_up };
  /// Leaves the queue; later calls do nothing. The next waiter gets `queue_entry` if it can use it.
  [[nodiscard]] Leftovers dequeue(std::optional<QueueEntry> queue_entry, Outcome outcome);

 private:
  /// Until when the sleep goes on; nullopt if it is over.
  [[nodiscard]] std::optional<Clock::time_point> sleep_on(const Sleep& sleep) const
      MCL_REQUIRES(queue_->mutex_);
  [[nodiscard]] std::optional<Handoff> end_sleep() MCL_REQUIRES(queue_->mutex_);
  [[nodiscard]] bool is_first() const MCL_REQUIRES(queue_->mutex_);
  /// Sets when the next waiter polls, now that this one holds the lock.
  void prepare_for_hold(Node& next) MCL_REQUIRES(queue_->mutex_);

  std::shared_ptr<LocalQueue> queue_;
  const unsigned generation_;         // a forked child has no part in its parent's queue
  const std::shared_ptr<Node> node_;  // shared with the holder that has claimed it
  std::list<std::shared_ptr<Node>>::iterator position_;  // guarded by the queue's mutex
  unsigned wakes_seen_ = 0;
  bool is_at_front_ = true;
  bool is_dequeued_ = false;
};

/// A claim on a sleeping waiter. Unless deliver() is called, its end lets the waiter sleep on.
class LocalQueue::Claim {
 public:
  Claim(std::shared_ptr<LocalQueue> queue, std::shared_ptr<Node> node) noexcept;
  Claim(Claim&& other) noexcept = default;
  Claim& operator=(Claim&&) = delete;
  ~Claim();
  [[nodiscard]] const LockRequest& lock_request() const noexcept;
  /// Whether the waiter has an entry in the record's queue.
  [[nodiscard]] bool is_queued() const noexcept;
  /// Hands the lock over. False if the waiter has left meanwhile, so that nobody uses the lock.
  [[nodiscard]] bool deliver(Handoff handoff);

 private:
  std::shared_ptr<LocalQueue> queue_;
  std::shared_ptr<Node> node_;
};

}  // namespace memcachedlock::detail
