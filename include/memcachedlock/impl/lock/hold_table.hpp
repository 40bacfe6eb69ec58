// Tracks which threads hold a lock object. A *hold* is the result of one successful acquire, and
// the matching release removes it.
#pragma once

#include <algorithm>
#include <functional>
#include <list>
#include <memory>
#include <optional>

#include "../acquire/thread_driver.hpp"
#include "../platform/fork_guarded.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Identifies a thread: see platform/thread_identity.hpp.
using ThreadToken = std::shared_ptr<const void>;

/// Selects which holds a thread may release or inspect. An application may lock an object in thread
/// A and pass it to thread B, which unlocks it, so `own_or_transferred` lets B use A's hold if B
/// has none. Once several threads have used the object concurrently, like a mutex,
/// `own_or_transferred` behaves like `own`, because B could otherwise release a lock that A still
/// needs.
enum class HoldFilter {
  own,                ///< the holds that the thread acquired, and those that belong to no thread
  own_or_transferred  ///< like `own`, but falls back to another thread's hold
};

/// The leases of a hold (a successful acquire) that was just removed from its HoldTable. They are
/// moved into this struct because the next holder may destroy the lock object while they are still
/// being released in memcached.
struct DetachedHold {
  /// The leases that the caller must release or reserve. Null for keys that need neither.
  SmallArray<std::shared_ptr<KeyLease>> leases;
  /// The worst release result (such as Release::lost) among the keys that are null in `leases`.
  Release outcome = Release::released;
  OwnerId owner;
  bool was_acquired_async = false;
};

/// The holds of one lock object. A hold belongs to the thread that acquired it, but any thread may
/// use it in four cases:
/// - the acquiring thread has exited;
/// - the lock object was moved after the acquire;
/// - an event loop acquired it;
/// - LockOptions::owner specifies an owner other than the thread.
///
/// Thread-safe, except for moves and the destructor. The mutex is never held during a request.
class HoldTable {
 public:
  class NewHold;

  /// Moves all holds of `other` into this table, which must be empty, and lets any thread use them.
  void move_all_holds_from(HoldTable& other) noexcept;
  /// Like move_all_holds_from(), but takes only the holds that the calling thread may use.
  void move_own_holds_from(HoldTable& other) noexcept;
  /// Lets any thread use or release the existing holds.
  void clear_thread_ownership() noexcept;

  /// Removes the most recent hold that `thread` may release. Returns nullopt if there is none.
  [[nodiscard]] std::optional<DetachedHold> leave(const LockKeys& keys, const ThreadToken& thread,
                                                  ReleaseMode release_mode) noexcept;

  /// Locks the table's mutex and calls `f(hold, is_held_by_any_thread)`. `hold` is the most recent
  /// hold that `thread` may use, or null. `is_held_by_any_thread` says whether any thread of this
  /// process holds the lock object.
  template <class F>
  auto visit(const ThreadToken& thread, HoldFilter filter, const F& f) {
    const auto state = state_.lock();
    const auto hold = state->find(state->active_holds, thread, filter);
    const bool is_held_by_any_thread =
        !std::ranges::all_of(state->active_holds, &LockHold::is_inherited);
    return f(hold != state->active_holds.end() ? &*hold : nullptr, is_held_by_any_thread);
  }
  /// Returns the keys whose leases had been lost when `thread` last released this LockSet.
  [[nodiscard]] const std::vector<std::string>& lost_keys(const LockKeys& keys,
                                                          const ThreadToken& thread);
  /// Returns a shared-mode copy of `keys`, which is created on the first call and then cached.
  [[nodiscard]] std::shared_ptr<const LockKeys> keys_in_shared_mode(const LockKeys& keys);
  /// Implements detail::claim_for_call(). `spec` is the first key of the lock object.
  [[nodiscard]] std::shared_ptr<const void> claim_for_call(const LockSpec& spec);

 private:
  using HoldList = std::list<LockHold>;  // most recent first
  class WaitForOtherThreads;

  /// A thread that waits for other threads to release the lock object.
  struct Waiter {
    std::function<void()> wake;
    unsigned generation;  ///< process_generation(), to detect waiters that a fork left behind
  };

  /// The state that only asynchronous calls need. It is allocated on first use, because State must
  /// fit in the fixed storage of a LockBase.
  struct AsyncState {
    const OwnerId owner = OwnerId::unique();  ///< the owner that asynchronous acquires use
    /// The result of claim_for_call(). It points to the process_generation() of the call, because a
    /// forked child must ignore its parent's claim.
    std::weak_ptr<const unsigned> claim;
  };

  struct State {
    [[nodiscard]] HoldList::iterator find(HoldList& candidates, const ThreadToken& thread,
                                          HoldFilter filter) const noexcept;
    void clear_thread_ownership() noexcept;
    void wake_first_waiting_thread() const;
    [[nodiscard]] AsyncState& async();

    HoldList active_holds;
    HoldList reusable_holds;  // Released holds, which later acquires reuse to avoid allocating.
    std::list<Waiter> waiters;
    unsigned acquiring_thread_count = 0;  // the number of threads with an acquire in progress
    // Whether an acquire ever began while another thread held the object or was acquiring it.
    bool is_used_concurrently = false;
    std::unique_ptr<AsyncState> async_state;  // null until async() is called
    std::shared_ptr<const LockKeys> shared_mode_keys;
  };

  ForkGuarded<State> state_;
};

/// The hold that an acquire in progress will add to the table if it succeeds. Other threads see it
/// only after commit() or commit_when_no_conflict().
class HoldTable::NewHold {
 public:
  /// Throws std::system_error if the thread already holds this object and it is not reentrant.
  NewHold(HoldTable& table, const LockKeys& keys, WaitMode wait_mode);
  /// For an asynchronous acquire, the destructor does not touch the table, which may already have
  /// been destroyed.
  ~NewHold();
  NewHold(const NewHold&) = delete;
  NewHold& operator=(const NewHold&) = delete;

  [[nodiscard]] LockHold& hold() noexcept { return staged_hold_.front(); }
  /// Returns whether this is a reentrant acquire of an object that the thread already holds.
  [[nodiscard]] bool is_reentry() const noexcept { return is_reentry_; }
  /// Returns whether several threads have ever held or tried to acquire this lock object at once.
  [[nodiscard]] bool is_used_concurrently() const noexcept { return is_used_concurrently_; }

  /// Returns true only for the first reentry that calls it within one outermost hold.
  [[nodiscard]] bool take_reentry_warning();

  /// Adds the hold to the table. Call it after the acquire has succeeded.
  void commit() noexcept;
  enum class CommitResult { committed, acquire_again, timed_out };
  /// Like commit(), but for a blocking acquire. With OnUnavailable::proceed, an acquire can succeed
  /// without the lock in memcached. Threads that share the lock object must still exclude each
  /// other, so this function first waits until no other thread has a conflicting hold. Throws
  /// Cancelled.
  [[nodiscard]] CommitResult commit_when_no_conflict(ThreadDriver& driver);

 private:
  friend class WaitForOtherThreads;
  void commit(State& state) noexcept;
  [[nodiscard]] bool conflicts_with_other_hold(const State& state, bool has_memcached_lock);

  HoldTable& table_;
  const LockKeys& keys_;
  // Whether the hold will belong to the calling thread. False for an asynchronous acquire, and if
  // LockOptions::owner names another owner.
  const bool is_hold_thread_owned_;
  bool is_reentry_ = false;
  bool is_used_concurrently_ = false;
  // A list with just the new hold, which commit() splices into the table without allocating.
  HoldList staged_hold_;
};

}  // namespace memcachedlock::detail
