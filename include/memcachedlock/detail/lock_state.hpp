// What the threads that use one lock object, or one set of locks, share.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <algorithm>
#include <atomic>
#include <functional>
#include <list>
#include <memory>
#include <new>
#include <optional>

#include "memcachedlock/detail/hold.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// Selects the constructor that takes over only the holds that the calling thread may use.
struct OwnHolds {};

using ThreadLife = std::shared_ptr<const void>;  // platform/thread_identity.hpp

/// Which holds a thread may use. It may have been given the lock object together with another
/// thread's hold. That is ruled out once threads have shared the object (HoldsOfThreads::met).
enum class Whose {
  own,                ///< its own, and those that are open to all threads
  own_or_handed_over  ///< the same; if it has none, another thread's
};

class ThreadWait;
enum class Turn;  // lock/thread_turn.hpp

/// A thread that waits until other threads have left the object: see take_turn().
struct TurnWaiter {
  std::function<void()> wake;
  unsigned generation;
};

/// All that is held through one object: an `AnyHold` for each acquire that succeeded. A hold
/// belongs to the thread that acquired it, which is its `thread`. It is open to all threads in four
/// cases:
/// - that thread has ended;
/// - the object was moved since;
/// - an event loop acquired it;
/// - LockOptions::owner names another owner than the thread.
template <class AnyHold>
struct HoldsOfThreads {
  using List = std::list<AnyHold>;  // the latest first
  using Iterator = typename List::iterator;

  List inside;
  List spare;  // for the next acquires, which need no memory then
  std::list<TurnWaiter> waiting;
  unsigned asking = 0;  // threads that are in an acquire
  bool met = false;  // whether an acquire began while another thread held the lock, or asked for it

  /// The latest hold in `holds` that the thread may use; the list's end if there is none.
  [[nodiscard]] Iterator find(List& holds, const ThreadLife& thread, Whose whose) const noexcept {
    const auto own = std::find_if(holds.begin(), holds.end(), [&](const AnyHold& hold) {
      const auto its = hold.thread.lock();
      return its == nullptr || its == thread;
    });
    const bool was_handed_over = own == holds.end() && whose == Whose::own_or_handed_over && !met;
    return was_handed_over ? holds.begin() : own;
  }
  /// Whether there are holds, but none that the thread may release.
  [[nodiscard]] bool is_of_others(const ThreadLife& thread) noexcept {
    return find(inside, thread, Whose::own_or_handed_over) == inside.end() &&
           std::any_of(inside.begin(), inside.end(),
                       [](const AnyHold& hold) { return !hold.is_inherited(); });
  }
  /// The hold that the thread would enter again; null if it has none. `claims`: open holds belong
  /// to this thread from now on, except those of event loops.
  [[nodiscard]] AnyHold* outer(const ThreadLife& thread, bool claims) noexcept {
    std::erase_if(inside, [](const AnyHold& hold) { return hold.is_inherited(); });
    const auto own = find(inside, thread, Whose::own);
    if (own == inside.end()) return nullptr;
    for (AnyHold& hold : inside) {
      if (claims && !hold.on_loop && hold.thread.expired()) hold.thread = thread;
    }
    return &*own;
  }
  /// Begins an acquire. `next` gets its hold: a spare one, or one that is made of `parts`.
  template <class... Parts>
  void begin(List& next, const ThreadLife& thread, bool is_threads, bool is_inside,
             const Parts&... parts) {
    auto hold = find(spare, thread, Whose::own);
    if (hold == spare.end()) hold = spare.emplace(hold, parts...);
    hold->thread = is_threads ? thread : nullptr;
    next.splice(next.begin(), spare, hold);
    if (!is_inside && (!inside.empty() || asking > 0)) met = true;
    if (is_threads) ++asking;
  }
  /// To be called after a hold has left `inside`, or a waiter has left `waiting`.
  void wake_next() const {
    if (!waiting.empty()) waiting.front().wake();
  }
  /// Ends the acquire.
  void end(List& next, bool is_threads, bool is_held) noexcept {
    if (is_threads) --asking;
    List& to = is_held ? inside : spare;
    to.splice(to.begin(), next);
  }
  /// All holds are open from now on.
  void open() noexcept {
    for (AnyHold& hold : inside) hold.thread.reset();
    met = false;
  }
};

/// Whether a lock with this spec belongs to the thread that acquires it, and is not open to others.
[[nodiscard]] bool is_of_thread(const LockSpec& spec);

/// A mutex that a forked child can lock even if a thread of its parent has locked it.
class ForkMutex {
 public:
  /// True in a child that took it over from a thread of its parent. Then what the mutex guards may
  /// be half written.
  [[nodiscard]] bool lock() noexcept;
  void unlock() noexcept;

 private:
  std::atomic<unsigned> busy_{0};  // the process whose thread has it; 0 if none has
};

/// A value that can only be used while its mutex is locked. If a thread of the parent may have left
/// it half written, a forked child begins with a new one, because it holds nothing anyway.
template <class Value>
class ForkGuarded {
 public:
  class Locked {
   public:
    explicit Locked(ForkGuarded& its) noexcept : its_(its) {
      if (its_.mutex_.lock()) new (&its_.value_) Value;  // the old one is not destroyed
    }
    ~Locked() { its_.mutex_.unlock(); }
    Locked(const Locked&) = delete;
    Locked& operator=(const Locked&) = delete;
    Value& operator*() const noexcept { return its_.value_; }
    Value* operator->() const noexcept { return &its_.value_; }

   private:
    ForkGuarded& its_;
  };
  /// Locks the value until the returned object ends.
  [[nodiscard]] Locked lock() noexcept { return Locked(*this); }

 private:
  ForkMutex mutex_;
  Value value_;
};

/// All that is held through one lock object.
///
/// Thread safe, except for moves and the destructor. Its mutex is never locked during a request.
class MEMCACHEDLOCK_EXPORT LockState {
 public:
  using SharedSpec = std::shared_ptr<const LockSpec>;
  using ThreadLife = detail::ThreadLife;
  using Whose = detail::Whose;

  MEMCACHEDLOCK_HIDDEN explicit LockState(SharedSpec spec);
  ~LockState() = default;
  /// All holds go to the new object, and are open there; `other` can be used again.
  MEMCACHEDLOCK_HIDDEN LockState(LockState&& other) noexcept;
  MEMCACHEDLOCK_HIDDEN LockState& operator=(LockState&& other) noexcept;
  /// Moves only the holds that the calling thread may use to the new object.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN LockState split();

  /// What the lock object was made with.
  [[nodiscard]] const LockSpec& spec() const noexcept { return *spec_; }
  [[nodiscard]] const SharedSpec& shared_spec() const noexcept { return spec_; }
  /// The same lock in shared mode.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN SharedSpec spec_as_shared();

  /// One acquire. If it has succeeded when this object ends, the lock object holds the lock.
  class Entry {
   public:
    /// Throws std::system_error if the thread holds a Lock already.
    MEMCACHEDLOCK_HIDDEN Entry(LockState& state, const LockSpec& spec, bool for_loop);
    /// After a failed acquire of an event loop, does not use the lock object, which may be gone.
    MEMCACHEDLOCK_HIDDEN ~Entry();
    Entry(const Entry&) = delete;
    Entry& operator=(const Entry&) = delete;
    /// Whether no request is needed, because the thread runs without the lock already.
    [[nodiscard]] bool is_unlocked() const noexcept { return next_.empty(); }
    [[nodiscard]] Hold& hold() noexcept { return next_.front(); }
    /// To be called after a thread's acquire has succeeded: see detail::take_turn().
    [[nodiscard]] MEMCACHEDLOCK_HIDDEN Turn take_turn(const LockSpec& spec, ThreadWait& wait);

   private:
    LockState& state_;
    const bool is_threads_;  // not an event loop's, or a named owner's
    std::list<Hold> next_;
  };

  /// One level that a thread has left.
  struct Left {
    std::shared_ptr<SingleLease>
        holding;    ///< to be released or reserved; null if `outcome` says all
    OwnerId owner;  ///< if the lock is to be reserved
    bool on_loop = false;
    Release outcome = Release::released;
  };
  /// Leaves the latest level that the thread may use (Whose::own_or_handed_over); nothing if there
  /// is none. `reserves`: the lock is to be reserved for its owner.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN std::optional<Left> leave(const ThreadLife& thread,
                                                               bool reserves = false);
  /// The holding of the latest hold; null if there is none, or if it never had a lease.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN std::shared_ptr<SingleLease> holding(
      const ThreadLife& thread, Whose whose = Whose::own_or_handed_over) const noexcept;
  /// The same, or nothing if there are holds, but none that the thread may release.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN std::optional<std::shared_ptr<SingleLease>> holding_if_allowed(
      const ThreadLife& thread) const noexcept;
  /// The holding to be extended, of the latest hold that the thread may use. Null if it runs
  /// without the lock. Throws std::system_error if nothing is held.
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN std::shared_ptr<SingleLease> extendable(
      const ThreadLife& thread) const;
  /// All holds are open from now on.
  MEMCACHEDLOCK_HIDDEN void open() noexcept;

 private:
  struct Guarded : HoldsOfThreads<Hold> {
    std::unique_ptr<const OwnerId>
        loop_owner;        // the owner of event loops' acquires, once there was one
    SharedSpec as_shared;  // the same lock in shared mode, once it was needed
  };

  SharedSpec spec_;
  mutable ForkGuarded<Guarded> guarded_;
};

}  // namespace memcachedlock::detail
