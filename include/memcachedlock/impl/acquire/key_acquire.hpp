// The base class for acquiring one key, either on a single server or on a majority of three.
//
// A hold is one acquisition of a key by its owner. If the owner acquires the key reentrantly, the
// inner hold shares the lease of the enclosing hold. After memcached was restarted or flushed, the
// restart guard delays a lock until earlier leases have expired, and the restart pause is the 2 s
// in which only earlier holders may lock.
#pragma once

#include <algorithm>
#include <array>
#include <memory>
#include <new>
#include <optional>
#include <string_view>

#include "../lease/key_lease.hpp"
#include "../platform/process.hpp"
#include "../spec/lock_spec.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// The result of an acquire for one key.
struct KeyHold {
  enum class Kind {
    /// The key was not acquired.
    none,
    /// The key was acquired, and `lease` is new.
    acquired,
    /// The owner already held `lease` and has acquired it reentrantly.
    reentered,
    /// The caller proceeds without the lock. `lease` is null, unless the owner already held the key
    /// in an enclosing call and lost that lease. `lease` is then the lost lease.
    unprotected
  };
  Kind kind = Kind::none;
  std::shared_ptr<KeyLease> lease;
  /// What this hold has added to the lease's RenewalRequests.
  std::optional<RenewalRequest> renewal_request = {};

  [[nodiscard]] bool is_locked() const noexcept {
    return kind == Kind::acquired || kind == Kind::reentered;
  }
};

class SingleAcquire;

/// How far the batches of a set have brought a key whose acquire has not taken its first step.
struct PrefetchState {
  enum class Kind {
    unsent,         ///< `unsent_acquire` has a request for the next batch to its server.
    not_batched,    ///< The key is reentered, or will send its own request.
    may_succeed,    ///< A batch has responded, and nothing in its response suggests a wait.
    lacks_servers,  ///< Too few servers are prepared and have not failed.
    must_wait       ///< Another client holds the key, or another thread is ahead of this one.
  };
  Kind kind;
  SingleAcquire* unsent_acquire = nullptr;
};

/// Acquires one key. This class handles reentrancy, the result and observer events, while its
/// subclasses send the requests. A finished acquire leaves nothing behind in memcached: each holder
/// or waiter entry that it wrote belongs to the resulting lease, was passed to another thread, or
/// is being removed.
///
/// The observer receives at most one `contended` event per acquire, and that event is always
/// followed by one that reports the outcome.
class KeyAcquire : public Operation {
 public:
  ~KeyAcquire() override;

  /// Throws what LockBase::lock() throws, except TimedOut.
  std::optional<NextStep> step(bool cancelled) final;
  /// Abandons the acquire. If a `contended` event was sent, also sends the matching `given_up`
  /// event.
  void give_up(GiveUp reason) noexcept;
  /// Breaks a deadlock: a fail-open ZLock proceeds unlocked, and any other lock throws
  /// WouldDeadlock. `cycle` describes which threads are waiting for which keys.
  void break_deadlock(std::string_view cycle);
  /// Takes over the start time and contention state of an earlier acquire by the same call, so that
  /// the observer sees one continuous wait instead of two. Must be called before the first step.
  void resume(Clock::time_point started, bool is_contended) noexcept {
    started_at_ = std::min(started_at_, started);
    is_contended_ = is_contended;
  }

  /// Returns the resulting hold, which is valid after the last step. The caller must release it
  /// unless its kind is `none`.
  [[nodiscard]] const KeyHold& result() const noexcept { return result_; }
  [[nodiscard]] bool is_contended() const noexcept { return is_contended_; }
  [[nodiscard]] Clock::time_point started() const noexcept { return started_at_; }
  /// Returns when the acquire may try again, if it is waiting for an outage to end or for earlier
  /// leases to expire after a restart or flush (the restart guard). Otherwise returns nullopt.
  [[nodiscard]] std::optional<Clock::time_point> blocked_until() const {
    return blocked_until_ > Clock::now() ? std::optional(blocked_until_) : std::nullopt;
  }
  /// Returns whether the last attempt has set blocked_until(), even if that time has since passed.
  [[nodiscard]] bool was_blocked() const noexcept { return blocked_until_ != Clock::time_point{}; }
  /// Returns the server that the next step contacts.
  [[nodiscard]] virtual Server& server() const = 0;
  /// Returns the lock that blocked the acquire, for use in the timeout error.
  [[nodiscard]] virtual RoutedLock blocking_lock() const { return routed_lock(); }

  /// Prepares the key's next request for a batch, if it needs one. Does not contact memcached.
  /// REQUIRES: no step has run.
  virtual void prepare_prefetch() = 0;
  /// REQUIRES: no step has run, and prepare_prefetch() was called after the last batch.
  [[nodiscard]] virtual PrefetchState prefetch_state() = 0;
  /// Returns the acquires that may have a response from a batch. The other elements are null.
  [[nodiscard]] virtual std::array<SingleAcquire*, max_replicas> prepared_acquires() noexcept = 0;

 protected:
  /// Keeps references to `owner` and `wait`.
  KeyAcquire(const OwnerId& owner, WaitContext& wait);

  /// Implements step(). Observer events are delivered only after this function returns, because an
  /// observer may call fork(), which must not happen in the middle of a step.
  virtual std::optional<NextStep> advance(bool cancelled) = 0;
  /// Called in a forked child. Forgets the acquire's locks and queue positions without removing
  /// them from memcached, because they belong to the parent.
  virtual void reset_after_fork() noexcept = 0;
  /// Returns the lock, routed to the server that observer events should name.
  [[nodiscard]] virtual const RoutedLock& routed_lock() const noexcept = 0;

  /// Resets the acquire and returns true if the process has forked since the last call, so that the
  /// child starts over.
  bool detect_fork() noexcept;
  /// Returns whether the owner already has a lease on this key, which may have been lost.
  [[nodiscard]] bool is_nested() const;
  enum class Reentry {
    none,     ///< The owner does not hold the key, or no longer holds it.
    busy,     ///< Another thread of the owner is turning a reservation into a held lease.
    guarded,  ///< A reentrant acquire must wait for the restart guard until blocked_until().
    paused,   ///< A reentrant acquire must wait for the restart pause until blocked_until().
    entered
  };
  /// Acquires the key reentrantly if the owner already holds it, or has kept it reserved since its
  /// last release. Throws LeaseLost, SlotsDiffer, WouldDeadlock, or the error of a failed request.
  [[nodiscard]] Reentry reenter();
  /// Completes the acquire with a newly granted lease.
  void succeed(const std::shared_ptr<KeyLease>& lease);
  void proceed_unlocked(std::string_view reason, std::shared_ptr<KeyLease> lost_lease = nullptr);
  /// Completes the acquire without the lock, and stores the current exception in
  /// WaitContext::deferred so that the caller can report it later. Returns false without doing
  /// anything if `deferred` is null or memory runs out.
  [[nodiscard]] bool defer_outage_report() {
    if (wait_.deferred == nullptr) return false;
    try {
      wait_.deferred->push_back(
          {routed_lock(), started_at_, is_contended_, std::current_exception()});
    } catch (const std::bad_alloc&) {
      return false;
    }
    result_ = {KeyHold::Kind::unprotected, nullptr};
    is_contended_ = false;
    return true;
  }

  void notify_contended();
  void notify_given_up(GiveUp reason, std::string_view detail = {});
  /// Warns, once per acquire, if a restart guard is delaying the lock.
  void warn_of_restart_guard();
  /// Warns that the acquire is waiting for memcached to recover (OnUnavailable::retry).
  void warn_of_outage(std::string_view cause);

  [[nodiscard]] const LockSpec& spec() const noexcept { return *routed_lock(); }
  [[nodiscard]] WaitContext& wait() const noexcept { return wait_; }
  void set_blocked_until(Clock::time_point time) noexcept { blocked_until_ = time; }

  const OwnerId& owner_;

 private:
  /// Completes a reentrant acquire by sharing `owner_lease`, the owner's existing lease. The caller
  /// must already have incremented the lease's hold count in the ReentryTable, and a failure
  /// decrements it again. Returns `none` if the lease is no longer held. Throws if a necessary
  /// lease extension fails.
  [[nodiscard]] Reentry share_lease(const std::shared_ptr<KeyLease>& owner_lease);
  /// Makes sure that the existing lease `owner_lease` is long enough for this reentrant acquire,
  /// and checks whether this acquire's RestartGuard option requires a wait after a recent restart
  /// or flush.
  [[nodiscard]] Reentry prepare_to_share_lease(const std::shared_ptr<KeyLease>& owner_lease);
  /// Registers a new lease in the ReentryTable. Returns the lease through which the owner holds the
  /// key, which differs from `lease` if another thread of the owner registered one first.
  [[nodiscard]] std::shared_ptr<KeyLease> register_lease(const std::shared_ptr<KeyLease>& lease);
  void notify_outcome(EventKind kind, std::string_view detail = {}, GiveUp reason = GiveUp::none);
  void warn_of_self_wait();
  /// Warns once if the thread waits for a long time while holding another lock. May move `due`
  /// earlier so that the warning is issued on time.
  void warn_of_nested_wait(Clock::time_point& due);

  WaitContext& wait_;
  Clock::time_point started_at_ = Clock::now();
  unsigned process_generation_ = process_generation();
  Clock::time_point blocked_until_{};
  bool is_contended_ = false;
  bool has_warned_of_restart_guard_ = false;
  // Whether the warning about waiting while holding another lock may still be issued. Cleared once
  // it was issued, or if the thread holds no other lock or is waiting for itself.
  bool may_warn_of_nested_wait_ = true;
  // The thread's own lease that blocks this acquire, if one was found.
  std::shared_ptr<KeyLease> blocking_own_lease_;
  KeyHold result_;
};

/// Builds the event that tells the observer how an acquire ended and how long it took. If the key
/// was contended, the event also closes the wait that the `contended` event opened.
[[nodiscard]] Event make_outcome_event(EventKind kind, Clock::time_point acquire_started,
                                       bool was_contended);

}  // namespace memcachedlock::detail
