// Which thread holds what through one lock object.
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

/// Which levels a thread may use. It may have been given the lock object together with another
/// thread's level, unless threads have shared the object like a mutex.
enum class HoldFilter {
  own,                ///< its own, and those that are open to all threads
  own_or_handed_over  ///< the same; if it has none, another thread's
};

/// A level that its thread has left. What follows does not use the lock object, because the next
/// holder may destroy that.
struct DetachedHold {
  SmallArray<std::shared_ptr<KeyLease>> leases;  ///< to be released or reserved; some may be null
  Release outcome = Release::released;           ///< of the keys that have no lease there
  OwnerId owner;
  bool was_on_loop = false;
};

/// The levels of one lock object. A level belongs to the thread that acquired it. It is open to all
/// threads in four cases:
/// - that thread has ended;
/// - the object was moved since;
/// - an event loop acquired it;
/// - LockOptions::owner names another owner than the thread.
///
/// Thread safe, except for moves and the destructor. Its mutex is never locked during a request.
class HoldTable {
 public:
  class NewHold;

  /// Takes over the levels of `other`, which are open afterwards. This table must be empty.
  void take_all(HoldTable& other) noexcept;
  /// The same for the levels that the calling thread may use.
  void take_own(HoldTable& other) noexcept;
  /// Opens all levels.
  void open_to_all_threads() noexcept;

  /// Leaves the latest level that the thread may release. Returns nothing if there is none.
  [[nodiscard]] std::optional<DetachedHold> leave(const LockKeys& keys, const ThreadToken& thread,
                                                  ReleaseMode intent) noexcept;

  /// Calls `f` under the mutex with the latest level that the thread may use, or with null. The
  /// second argument says whether the object has levels of this process at all.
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
  /// Returns the keys in shared mode, which are made at the first call.
  [[nodiscard]] std::shared_ptr<const LockKeys> as_shared(const LockKeys& keys);

 private:
  using List = std::list<LockHold>;  // the latest first
  class ObjectWait;

  /// A thread that waits until other threads have left the object.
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
    List spare;  // for the next acquires, which need no memory then
    std::list<Waiter> waiters;
    unsigned acquiring = 0;  // threads that are in an acquire
    bool is_shared = false;  // an acquire began while another thread held the lock, or wanted it
    std::unique_ptr<const OwnerId> loop_owner;  // of the acquires of event loops
    std::shared_ptr<const LockKeys> shared_keys;
  };

  ForkGuarded<Holds> holds_;
};

/// The level of an acquire under way. Other threads see it only after commit() or admit().
class HoldTable::NewHold {
 public:
  /// Throws std::system_error if the thread already holds a Lock.
  NewHold(HoldTable& table, const LockKeys& keys, WaitMode wait_mode);
  /// For an event loop this does not use the table, which may be gone.
  ~NewHold();
  NewHold(const NewHold&) = delete;
  NewHold& operator=(const NewHold&) = delete;

  [[nodiscard]] LockHold& hold() noexcept { return hold_.front(); }
  /// Returns whether the thread holds another level of this object.
  [[nodiscard]] bool is_inner() const noexcept { return is_inner_; }
  /// Returns whether threads have used the lock object at the same time, as they use a mutex.
  [[nodiscard]] bool is_object_shared() const noexcept { return is_object_shared_; }

  /// Adds the level to the table, after its acquire has succeeded.
  void commit() noexcept;
  enum class AdmitResult { admitted, acquire_again, timed_out };
  /// The same for a thread. With OnUnavailable::proceed, memcached may not keep the threads of the
  /// object apart, so this waits until no level of another thread conflicts. Throws Cancelled.
  [[nodiscard]] AdmitResult admit(ThreadDriver& driver);

 private:
  friend class ObjectWait;
  void commit(Holds& holds) noexcept;
  [[nodiscard]] bool conflicts(const Holds& holds, bool is_locked);

  HoldTable& table_;
  const LockKeys& keys_;
  const bool is_of_thread_;  // not of an event loop, or of an owner that the options name
  bool is_inner_ = false;
  bool is_object_shared_ = false;
  List hold_;  // empty after the commit
};

}  // namespace memcachedlock::detail
