// LockOptions and the types of its members: what can be chosen for a lock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstdint>
#include <string>
#include <string_view>

#include "memcachedlock/error.hpp"

#pragma push_macro("slots")  // a keyword of Qt
#undef slots

namespace memcachedlock {

/// The owner of an RLock or ZLock, which may enter the lock again.
///
/// The default is the calling thread. Choose another owner if the work changes threads, or if
/// several threads or processes work together under one lock.
class MEMCACHEDLOCK_EXPORT OwnerId {
 public:
  /// Returns the owner that means "whichever thread calls lock()". So several threads can use the
  /// same options, and each is an owner of its own.
  [[nodiscard]] static OwnerId this_thread();
  /// Returns a new owner in this process: for a request, a transaction or a coroutine.
  [[nodiscard]] static OwnerId unique();
  /// Returns an owner that is shared by all processes that give the same text.
  /// @throws InvalidOption if `text` is empty.
  [[nodiscard]] static OwnerId named(std::string_view text);

  /// Returns whether both are the same owner. this_thread() only equals itself.
  friend bool operator==(const OwnerId&, const OwnerId&) = default;

  /// Returns the owner of the calling thread if this is this_thread(), else a copy.
  [[nodiscard]] OwnerId resolved() const;
  /// Returns whether the owner was made by named(), so that processes can share it.
  [[nodiscard]] bool is_named() const noexcept { return !name_.empty(); }
  /// Returns the text that was given to named(). Empty for other owners.
  [[nodiscard]] const std::string& name() const noexcept { return name_; }
  /// Returns the owner's name as the library stores it in memcached. "-" without a name.
  [[nodiscard]] std::string word() const;
  /// Returns the number of an owner in this process. 0 for this_thread() and named().
  [[nodiscard]] std::uint64_t number() const noexcept { return number_; }

 private:
  std::uint64_t number_ = 0;  // 0: the calling thread, or named
  std::string name_;
};

/// What an acquire does if memcached can't be used.
enum class OnUnavailable {
  fail,     ///< Throws Unavailable or ServerError.
  proceed,  ///< Continues without the lock, and notifies the observer.
  /// Tries again until the acquire's own limit or its cancellation, and throws Unavailable only if
  /// the server is still away at that limit. A ServerError is thrown at once.
  retry
};

/// Which clients get no new lock for a time after a restart of memcached.
///
/// memcached forgets all locks when it restarts or is flushed, but their holders may still work.
/// Running holders write their locks again at once. So that they come first, all other clients
/// pause for up to 1.5 s. The pause does not count towards any time limit, so even try_lock() sits
/// it out.
///
/// The restart guard also protects holders that are suspended or cut off. Under it, lock() waits
/// and try_lock() returns false. It lasts for the longer of ClientOptions::restart_window and the
/// acquire's own lease, from the first use of the restarted server. A client that has waited this
/// out may later ask for a longer lease. It then waits again only if such long leases are known to
/// have been in use before the restart.
enum class RestartGuard {
  known,   ///< Clients that had used the server.
  strict,  ///< All clients. A lock with LockOptions::majority always has this guard.
  /// No clients, and no pause. A restart loses the lock. Choose it if a store protects its data
  /// itself.
  off,
  /// No clients, but all of them pause, and running holders keep their locks. Choose it if a store
  /// checks the fencing token.
  pause
};

/// Whether a lock can have several holders.
enum class Mode {
  exclusive,  ///< One holder, or as many as LockOptions::slots.
  shared      ///< Any number of holders that all share the lock.
};

/// Returns the name of the enumerator.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string_view to_string(Mode mode) noexcept;

/// Options of Lock, RLock, LockSet and MajorityLock.
///
/// Waiting processes are served first come, first served, up to 200 for each key. Threads of one
/// process may pass the lock on among themselves, 8 times or for 50 ms, before the next process
/// gets it. Waiters that have died delay the next one by 2 s, or by their shorter lease. For
/// try_lock(), that delay begins with the first call that fails, and takes up to 6 s.
struct LockOptions {
  /// Length of the lease. More than 0, up to 30 days less 2 s. If the holder dies, a waiter gets
  /// the lock when the lease ends. One that comes late may need up to 4.5 s more. This is not how
  /// long lock() waits: see `max_wait`.
  std::chrono::milliseconds timeout{30'000};
  /// How often the first waiter polls the lock if it can't be notified (ClientOptions::notify).
  /// More than 0, up to 30 days less 2 s. If another process holds the lock, more than 250 ms
  /// counts as 250 ms.
  std::chrono::milliseconds interval{50};
  /// Renews the lease from a background thread while the lock is held.
  bool renew = false;
  /// Separates locks: the same key in two scopes is two locks.
  std::string scope = {};
  /// The owner that may enter an RLock or ZLock again. Lock ignores it.
  OwnerId owner = OwnerId::this_thread();
  /// What lock() does if memcached can't be used. It does not apply to release() and extend(),
  /// which report failures themselves.
  OnUnavailable on_unavailable = OnUnavailable::fail;
  /// Whether an acquire waits after a restart of memcached until earlier leases have ended.
  RestartGuard restart_guard = RestartGuard::known;
  /// Has no effect. It is kept for programs that set it.
  bool fair = false;
  /// Whether lock() shares the lock with other holders. lock_shared() does so in any case. A reader
  /// that comes after a waiting writer waits behind it, so readers can't keep a writer out. Readers
  /// may have equal fencing tokens.
  Mode mode = Mode::exclusive;
  /// How many holders the lock can have at the same time, from 1 to 1000. More than 1 needs
  /// Mode::exclusive. All users of a key must give the same number, else SlotsDiffer is thrown.
  /// An exclusive lock with 1 slot may be mixed with any number: it takes all slots. Fencing tokens
  /// of slots have no order.
  int slots = 1;
  /// Minimum lock time, from 0 to 30 days less 2 s. A release that comes earlier keeps the key
  /// locked until then, for its owner, too. Use it with try_lock() so that a short job runs once,
  /// although several hosts start it at slightly different times. If the process ends meanwhile,
  /// the key may be freed late by 5 s plus a thousandth of this time. A release that is not
  /// answered is repeated in the background while the lease runs, for which exit() waits up to a
  /// minute. A holder that dies before its release keeps the key only for its lease. A move of the
  /// server list ends what lies beyond the lease. It can't be combined with OwnerId::named(). If an
  /// owner enters an RLock several times, the first acquire decides.
  std::chrono::milliseconds at_least{0};
  /// Longest wait of lock(), with_lock() and with_rlock(), which then throw TimedOut. 0: no limit.
  /// For a deadline use try_lock_until(), because the time that is left may be rounded to 0.
  std::chrono::milliseconds max_wait{0};
  /// Longest time for which `renew` keeps the lock. 0: no limit; else at least `timeout`. After
  /// this time BasicLock::lost() is stopped and the lease ends, so a holder that hangs can't keep
  /// the lock. extend() restarts this time.
  std::chrono::milliseconds max_hold{0};
  /// Keeps the lock on three servers, so that it survives the loss of one: see MajorityLock.
  /// `timeout` must be at least 100 ms. It can't be combined with `slots`, OnUnavailable::proceed,
  /// RestartGuard::off, a ZLock, or an RLock whose owner is OwnerId::named(). Each server has a
  /// fencing token of its own, so give the whole Lease to fence().
  bool majority = false;
  /// A short text about the holder, such as its address, of up to 200 bytes. inspect() returns it
  /// to any client, as Participant::note. If an owner enters an RLock several times, the first
  /// acquire decides.
  std::string note = {};
  /// Limit of the calls of this process that wait for the key or work under it, with or without
  /// the lock. 0: no limit. A further acquire is refused at once, so that one busy key can't occupy
  /// all threads: lock() throws Overloaded, and try_lock() and its relatives return false. An owner
  /// that enters its key again is never refused, and counts once.
  int max_pending = 0;
};

}  // namespace memcachedlock

#pragma pop_macro("slots")
