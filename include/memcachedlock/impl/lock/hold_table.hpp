// Tracks which threads hold a lock object. A hold is the result of one successful acquire.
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

/// Selects which holds (successful acquires) a thread may use. An application may lock an object in
/// one thread and pass it to another, which then needs a hold that it did not acquire. That is
/// ruled out once threads have used the object concurrently like a mutex, because the hold then
/// belongs to a competitor.
enum class HoldFilter {
  own,                ///< the holds that the thread acquired, and those that belong to no thread
  own_or_handed_over  ///< like `own`, but falls back to another thread's hold
};

/// The leases of a hold that was removed from its table. Releasing them must not touch the lock
/// object, because the next holder may destroy it.
struct DetachedHold {
  SmallArray<std::shared_ptr<KeyLease>> leases;  ///< to be released or reserved; some may be null
  Release outcome = Release::released;           ///< the worst result of keys that need no release
  OwnerId owner;
  bool was_acquired_async = false;
};

/// The holds of one lock object. A hold belongs to the thread that acquired it, but is open to all
/// threads in four cases:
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
  void take_all(HoldTable& other) noexcept;
  /// Like take_all(), but takes only the holds that the calling thread may use.
  void take_calling_thread_holds(HoldTable& other) noexcept;
  void open_to_all_threads() noexcept;

  /// Removes the most recent hold that `thread` may release. Returns nullopt if there is none.
  [[nodiscard]] std::optional<DetachedHold> leave(const LockKeys& keys, const ThreadToken& thread,
                                                  ReleaseMode intent) noexcept;

  /// Calls `f` under the mutex with the most recent hold that `thread` may use, or with null. The
  /// second argument of `f` says whether any thread of this process holds the object.
  template <class F>
  auto visit(const ThreadToken& thread, HoldFilter filter, const F& f) {
    const auto holds = holds_.lock();
    const auto hold = holds->find(holds->held, thread, filter);
    const bool is_in_use = !std::ranges::all_of(holds->held, &LockHold::is_inherited);
    return f(hold != holds->held.end() ? &*hold : nullptr, is_in_use);
  }
  /// Returns the keys that were lost at the thread's last release of a set.
  [[nodiscard]] const std::vector<std::string>& lost_keys(const LockKeys& keys,
                                                          const ThreadToken& thread);
  /// Returns a shared-mode copy of `keys`, which is created on the first call and then cached.
  [[nodiscard]] std::shared_ptr<const LockKeys> as_shared(const LockKeys& keys);

 private:
  using List = std::list<LockHold>;  // most recent first
  class WaitForOtherThreads;

  /// A thread that waits for other threads to release the lock object.
  struct Waiter {
    std::function<void()> wake;
    unsigned generation;
  };

  struct State {
    [[nodiscard]] List::iterator find(List& holds, const ThreadToken& thread,
                                      HoldFilter filter) const noexcept;
    void open_to_all_threads() noexcept;
    void wake_first_waiter() const;

    List held;
    List reusable_holds;  // Released holds, which later acquires reuse to avoid allocating.
    std::list<Waiter> waiters;
    unsigned acquiring_threads = 0;  // the number of threads with an acquire in progress
    // Whether an acquire ever began while another thread held the object or was acquiring it.
    bool is_used_concurrently = false;
    std::unique_ptr<const OwnerId> async_owner;  // the owner that asynchronous acquires use
    std::shared_ptr<const LockKeys> shared_mode_keys;
  };

  ForkGuarded<State> holds_;
};

/// The hold of an acquire in progress. Other threads see it only after commit() or admit().
class HoldTable::NewHold {
 public:
  /// Throws std::system_error if the thread already holds a Lock.
  NewHold(HoldTable& table, const LockKeys& keys, WaitMode wait_mode);
  /// For an asynchronous acquire, the destructor does not touch the table, which may already have
  /// been destroyed.
  ~NewHold();
  NewHold(const NewHold&) = delete;
  NewHold& operator=(const NewHold&) = delete;

  [[nodiscard]] LockHold& hold() noexcept { return hold_.front(); }
  /// Returns whether this is a reentrant acquire of an object that the thread already holds.
  [[nodiscard]] bool is_reentry() const noexcept { return is_reentry_; }
  /// Returns whether threads have used the lock object at the same time, as they use a mutex.
  [[nodiscard]] bool is_used_concurrently() const noexcept { return is_used_concurrently_; }

  /// Adds the hold to the table. Call it after the acquire has succeeded.
  void commit() noexcept;
  enum class AdmitResult { admitted, acquire_again, timed_out };
  /// Like commit(), but for a blocking acquire. With OnUnavailable::proceed, an acquire can succeed
  /// without the lock in memcached. Threads that share the lock object must still exclude each
  /// other, so this function first waits until no other thread has a conflicting hold. Throws
  /// Cancelled.
  [[nodiscard]] AdmitResult admit(ThreadDriver& driver);

 private:
  friend class WaitForOtherThreads;
  void commit(State& holds) noexcept;
  [[nodiscard]] bool conflicts_with_other_hold(const State& holds, bool was_granted);

  HoldTable& table_;
  const LockKeys& keys_;
  // False for an asynchronous acquire, and if LockOptions::owner is not the calling thread.
  const bool is_thread_owned_;
  bool is_reentry_ = false;
  bool is_used_concurrently_ = false;
  List hold_;  // empty after the commit
};

}  // namespace memcachedlock::detail
