// One acquire of a lock, from the first request until the lock is held or given up.
#pragma once

#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "acquire/acquire_at_homes.hpp"
#include "acquire/acquire_events.hpp"
#include "acquire/limits.hpp"
#include "acquire/thread_driver.hpp"
#include "lease/single_lease.hpp"
#include "memcachedlock/detail/hold.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/options.hpp"
#include "platform/clock.hpp"
#include "platform/process.hpp"
#include "waiting/backoff.hpp"
#include "waiting/local_queue.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

/// A state machine for one acquire. A thread or an event loop calls step() until the acquire has
/// ended. Whatever it wrote to memcached is then held, handed to another thread, or being removed.
///
/// Used by one thread at a time.
class SingleAcquire {
 public:
  /// Without `limit`, the acquire waits as long as it takes. `wake` is called in any thread when
  /// step() is due at once, and must not block.
  SingleAcquire(const SharedSpec& spec, Hold& hold, Waiting how,
                std::optional<std::chrono::nanoseconds> limit, std::function<void()> wake);
  /// An acquire that a thread waits for.
  SingleAcquire(const SharedSpec& spec, Hold& hold, ThreadWait& wait)
      : SingleAcquire(spec, hold, wait.how(), wait.left(), wait.wake()) {}
  ~SingleAcquire();
  SingleAcquire(const SingleAcquire&) = delete;
  SingleAcquire& operator=(const SingleAcquire&) = delete;

  /// Usually makes few requests, and never sleeps. Returns when to call it again, unless `wake` is
  /// called before; nothing when the acquire has ended. Throws what BasicLock::lock() throws, which
  /// also ends the acquire.
  std::optional<Clock::time_point> step(bool cancelled);
  /// Sends the first requests of several acquires, those to one server in one round trip. Call it
  /// before their first steps, which act on the answers. Acquires that may not ask yet are left
  /// out.
  static void prefetch(const std::vector<SingleAcquire*>& all);
  /// Releases locks that prefetch() has acquired, but no step has acted on.
  static void drop_answers(const std::vector<SingleAcquire*>& all) noexcept;
  /// After a restart of the server: until when it grants no locks, because older leases may run.
  [[nodiscard]] std::optional<Clock::time_point> guarded_until() const {
    return guarded_until_ > Clock::now() ? std::optional(guarded_until_) : std::nullopt;
  }
  /// The socket that the calling thread should read until the next step; null if the acquire is not
  /// in the queue.
  [[nodiscard]] NotificationSocket* notification_socket() const {
    return at_homes_.is_queued() ? &at_homes_.server().notification_socket() : nullptr;
  }
  /// Whether the acquire has ended with the lock held, or goes on without it.
  [[nodiscard]] bool acquired() const noexcept { return acquired_; }
  /// The server that the next step asks.
  [[nodiscard]] Server& server() const { return at_homes_.server(); }
  /// Ends the acquire; what it has written is removed in the background.
  void abandon() noexcept;
  /// The same, and reports the end if the wait was reported to the observer.
  void give_up(GiveUp reason);

 private:
  std::optional<Clock::time_point> turn(bool cancelled);
  /// Returns true in a new forked child, where the acquire begins anew.
  bool notice_fork() noexcept;
  /// Whether the acquire waits in the local queue. It does not if other threads or processes share
  /// its owner, because it may then re-enter a lock that waiters ahead of it can't get.
  [[nodiscard]] bool uses_local_queue() const;
  [[nodiscard]] bool is_late() const { return deadline_ && Clock::now() >= *deadline_; }
  [[nodiscard]] bool is_my_turn();
  [[nodiscard]] bool may_ask_ahead() const;
  /// Makes one attempt, with the lock that another thread has handed over, if any. Returns true if
  /// the acquire has ended.
  bool attempt(GivenLock* given);
  bool ask(GivenLock* given);
  /// Acts on an answer. Returns nothing if memcached is to be asked again at once.
  std::optional<bool> act_on(AcquireAtHomes::Result result);
  enum class Reentry { none, busy, inside };
  Reentry reenter();
  bool begin_holding(AcquireAtHomes::Held held);
  void proceed_unlocked(const char* why, std::shared_ptr<SingleLease> outer = nullptr);
  /// Returns false, because the acquire has not ended.
  bool pause_for(Clock::duration time);
  void back_off(const Contention& contention);
  void report_failure(const Error& error);
  /// Returns the entry in the queue, if no other thread takes it over.
  std::optional<QueueEntry> leave_local_queue() noexcept;
  [[nodiscard]] const LockSpec& spec() const noexcept { return *at_homes_.lock(); }

  Hold& hold_;
  const Waiting how_;
  const OwnerId owner_;
  const std::function<void()> wake_;
  AcquireAtHomes at_homes_;
  AcquireEvents notices_;
  const std::optional<Clock::time_point> deadline_;
  unsigned generation_ = process_generation();
  std::optional<LocalQueue::Waiter> waiter_;
  Backoff backoff_;
  bool acquired_ = false;
  bool goes_on_ = false;          // step() is due at once, perhaps in another thread
  Clock::time_point asked_at_{};  // when memcached was last asked
  Clock::time_point again_{};     // when to ask next, outside the local queue
  Clock::time_point guarded_until_{};
  Clock::time_point due_ = notices_.started();  // when the next step is due
};

}  // namespace memcachedlock::detail
