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

/// Selects the holds that a thread may use. A lock object can be handed over to another thread
/// while it is locked, so that thread may need a hold that it did not acquire. No hand-over is
/// assumed once threads have used the object concurrently, like a mutex.
enum class HoldFilter {
  own,                ///< the thread's own holds, and those that are open to all threads
  own_or_handed_over  ///< like `own`, but falls back to another thread's hold
};

/// The leases of a hold that was removed from its table. Releasing them must not touch the lock
/// object, because the next holder may destroy it.
struct DetachedHold {
  SmallArray<std::shared_ptr<KeyLease>> leases;  ///< to be released or reserved; some may be null
  Release outcome = Release::released;  ///< the worst outcome among the keys whose lease is null
  OwnerId owner;
  bool was_on_loop = false;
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

  /// Takes over all holds of `other` and opens them to all threads. This table must be empty.
  void take_all(HoldTable& other) noexcept;
  /// Like take_all(), but takes only the holds that the calling thread may use.
  void take_own(HoldTable& other) noexcept;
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
  class ObjectWait;

  /// A thread that waits for other threads to release the lock object.
  struct Waiter {
    std::function<void()> wake;
    unsigned generation;
  };

  struct Holds {
    [[nodiscard]] List::iterator find(List& holds, const ThreadToken& thread,
                                      HoldFilter filter) const noexcept;
    void open_to_all_threads() noexcept;
    void wake_next() const;

    List held;
    List spare;  // Released holds, which later acquires reuse to avoid allocating.
    std::list<Waiter> waiters;
    unsigned acquiring = 0;  // the number of threads with an acquire in progress
    // Whether an acquire ever began while another thread held the object or was acquiring it.
    bool is_shared = false;
    std::unique_ptr<const OwnerId> loop_owner;  // the owner that asynchronous acquires use
    std::shared_ptr<const LockKeys> shared_keys;
  };

  ForkGuarded<Holds> holds_;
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
  [[nodiscard]] bool is_inner() const noexcept { return is_inner_; }
  /// Returns whether threads have used the lock object at the same time, as they use a mutex.
  [[nodiscard]] bool is_object_shared() const noexcept { return is_object_shared_; }

  /// Adds the hold to the table. Call it after the acquire has succeeded.
  void commit() noexcept;
  enum class AdmitResult { admitted, acquire_again, timed_out };
  /// Like commit(), but for a blocking acquire. With OnUnavailable::proceed, threads that share the
  /// object cannot rely on memcached for mutual exclusion, so this function waits until no other
  /// thread has a conflicting hold. Throws Cancelled.
  [[nodiscard]] AdmitResult admit(ThreadDriver& driver);

 private:
  friend class ObjectWait;
  void commit(Holds& holds) noexcept;
  [[nodiscard]] bool conflicts(const Holds& holds, bool is_locked);

  HoldTable& table_;
  const LockKeys& keys_;
  // False for an asynchronous acquire, and if LockOptions::owner is not the calling thread.
  const bool is_thread_owned_;
  bool is_inner_ = false;
  bool is_object_shared_ = false;
  List hold_;  // empty after the commit
};

}  // namespace memcachedlock::detail
