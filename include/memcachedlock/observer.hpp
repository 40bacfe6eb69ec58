// Observer: receives an event for everything that happens to locks, for logs and metrics.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>

#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/release.hpp"

#pragma push_macro("slots")  // a keyword of Qt
#undef slots

namespace memcachedlock {

/// What happened to a lock. The comments name the members of Event that belong to it.
enum class EventKind {
  acquired,   ///< A lock was acquired. `duration`: time since the acquire began.
  contended,  ///< Another holder has the lock. Reported once for each acquire.
  /// An acquire ended without the lock. `give_up`: reason; `duration`: time since it began.
  given_up,
  /// A lock was released. `duration`: how long it was held. `release`: the result. If unlock() does
  /// not wait for the server, it reports `released` even if memcached has lost the lock. If the
  /// server turns out to be away, `unavailable` follows.
  released,
  extended,            ///< A lease was renewed.
  lost,                ///< A lock was lost while it was held.
  reserved,            ///< A ZLock was reserved for its owner. `duration`: for how long.
  conflict,            ///< The store reported a conflict to a ZLock. `attempt`: number of the run.
  retried,             ///< A ZLock runs its function again. `attempt`: number of the run.
  unavailable,         ///< A request failed with Unavailable or ServerError. `detail`: why.
  misused,             ///< unlock() was called for a lock that is not held. `detail`: which lock.
  proceeded_unlocked,  ///< An acquire continued without the lock. `detail`: why.
  /// A server was restarted or flushed. `duration`: how long new locks may have to wait
  /// (RestartGuard).
  restart_seen,
  servers_differ,  ///< This client and others have different server lists. `detail`: which ones.
  servers_moved,   ///< This client uses a new server list from now on. `detail`: `OLD > NEW`.
  leading,         ///< A LockedWorker has begun to lead.
  /// A LockedWorker has stopped leading. `detail`: why; empty if its function returned by itself.
  stepped_down,
  /// A warning that no other event stands for: see WarningKind, from `self_wait` on. `detail`: what
  /// has happened, and what to do.
  warning
};

/// Returns the name of the enumerator.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string_view to_string(EventKind kind) noexcept;

/// Why an acquire ended without the lock.
enum class GiveUp {
  none,         ///< The acquire did not fail.
  timed_out,    ///< The limit of the wait has passed, or try_lock() found another holder.
  cancelled,    ///< The wait was cancelled.
  unavailable,  ///< A request failed with Unavailable or ServerError.
  /// The owner entered the lock again, but its lease was lost. Or a LockSet could not keep its
  /// other keys during the wait, and begins anew.
  lost,
  /// Another thread of the owner acquired the lock meanwhile, and this thread holds it, too.
  entered,
  refused,    ///< The acquire failed with SlotsDiffer or WouldDeadlock.
  overloaded  ///< The process has LockOptions::max_pending calls for the key already.
};

/// Returns the name of the enumerator.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string_view to_string(GiveUp reason) noexcept;

/// The class of a lock.
enum class LockType {
  lock,   ///< A Lock.
  rlock,  ///< An RLock.
  zlock   ///< A ZLock.
};

/// Returns the name of the enumerator.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string_view to_string(LockType type) noexcept;

/// How a waiter learned that the lock was granted to it.
enum class GrantKind {
  told,   ///< The same as `notified`.
  found,  ///< The same as `polled`.
  late,   ///< It was notified after it had polled the lock, or had stopped waiting.

  notified = told,  ///< It was notified in time.
  polled = found    ///< It polled the lock.
};

/// Returns `told`, `found` or `late`, as in the labels of metrics.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string_view to_string(GrantKind kind) noexcept;

/// The cause of a warning, which says what no result or exception reports.
///
/// Most kinds come with the event `warning`. But `lost_lease` comes with `lost`, `unlocked_run`
/// with `proceeded_unlocked`, `outage` with `unavailable`, `not_held` with `misused`, and
/// `failing_worker` with `unavailable` or `stepped_down`. `overloaded` also has a `given_up`.
enum class WarningKind {
  lost_lease,           ///< A lease was lost, and the program has not noticed that.
  unlocked_run,         ///< Work runs without its lock, because memcached is gone.
  failing_worker,       ///< A LockedWorker can't lock, or its function throws.
  outage,               ///< An acquire waits for memcached.
  not_held,             ///< unlock() was called for a lock that is not held.
  self_wait,            ///< A thread waits for a lock that it holds itself.
  restart_guard,        ///< A restart guard holds an acquire back.
  ignored_option,       ///< An option has no effect.
  nested_wait,          ///< A thread has waited long while it holds another lock.
  long_lease,           ///< An acquire has waited long for a holder whose lease has run out.
  wrong_result,         ///< A wrapped function returns a task, or a conflict that it should throw.
  early_end,            ///< memcached has not confirmed a minimum lock time.
  deadlock,             ///< A ZLock runs unlocked to end a deadlock.
  slow_holder,          ///< A ZLock has waited some seconds for one holder, and still waits.
  conflict_under_lock,  ///< A call has used up its attempts, although it held its ZLock.
  no_retry,             ///< An argument keeps a call from running again after a conflict.
  overloaded,           ///< An acquire was refused because of LockOptions::max_pending.
  long_queue,           ///< Many calls have queued for one ZLock for some seconds, without a limit.
  /// A server grants locks again, after `unlocked_run`. This is good news, so it is no event, and
  /// PrometheusObserver does not count it.
  locks_back
};

/// Returns the name of the enumerator.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string_view to_string(WarningKind kind) noexcept;

/// An event of a lock or a server. Its texts are only valid during the call of the observer.
struct Event {
  EventKind kind{};  ///< What happened.
  /// Key of the lock, shortened if it is long. Empty for events of a server.
  std::string_view key = {};
  std::string_view scope = {};  ///< LockOptions::scope of the lock.
  /// Address of the server. A MajorityLock names the first of its three, except in `unavailable`
  /// and `servers_differ`.
  std::string_view server = {};
  LockType lock = LockType::lock;  ///< Class of the lock. Has no meaning for events of a server.
  Mode mode = Mode::exclusive;     ///< Mode of the lock. Has no meaning for events of a server.
  int slots = 1;                   ///< LockOptions::slots of the lock.
  std::chrono::nanoseconds duration{0};  ///< Duration as EventKind describes it, else 0.
  int attempt = 0;               ///< Number of the run of a ZLock's function, from 1; else 0.
  FencingToken token{};          ///< Fencing token, if the lock is held.
  std::string_view detail = {};  ///< Explanation for people.
  /// Whether this event ends a wait that was reported as `contended`.
  bool ends_contention = false;
  GiveUp give_up = GiveUp::none;        ///< Reason of a `given_up` event.
  Release release = Release::released;  ///< Result of a `released` event.
  /// Number of the wait, the same in its `contended` event and in the event that ends it. Else 0.
  std::uint64_t wait = 0;
};

/// Receives the events of all locks of a client: see ClientOptions::observer.
///
/// Derive a class from it for metrics or logs of your own; LogObserver and PrometheusObserver exist
/// already. The functions are called by the thread in which the event happens, which may be a
/// thread of the library. A call can come shortly after the client and its locks are destroyed, so
/// an observer must own the data that it uses. Calls can overlap, so the functions must be thread
/// safe. They must not block. Exceptions are ignored.
///
/// An observer may use other locks, but can't wait for them in a thread of the library. There
/// lock() throws WouldDeadlock if another holder has the lock, and try_lock_for() does not wait. A
/// child that is forked there ends when the call returns.
class MEMCACHEDLOCK_EXPORT Observer {
 public:
  virtual ~Observer();
  /// Called for each event.
  virtual void on_event(const Event& event) = 0;
  /// Called for each request that a server answered. The default does nothing.
  virtual void on_round_trip(std::string_view server, std::chrono::nanoseconds duration);
  /// Called when a lock is granted to a waiter of this process. The default does nothing.
  virtual void on_grant(std::string_view server, GrantKind kind);
  /// Called for each warning, also for repeated ones. The default does nothing.
  virtual void on_warning(WarningKind kind, std::string_view text);
};

/// Keeps the warnings for a client that has another observer, or gives them to your own logger.
///
/// Like a client without an observer, it leaves out warnings that have been frequent lately.
class MEMCACHEDLOCK_EXPORT WarningObserver : public Observer {
 public:
  /// A function that gets a warning as one line, without a newline. Several threads may call it at
  /// the same time.
  using Sink = std::function<void(WarningKind kind, std::string_view line)>;

  /// Makes an observer that passes all calls on to `next`, unless that is null. It also gives the
  /// warnings to `sink`, or writes them to standard error.
  explicit WarningObserver(std::shared_ptr<Observer> next, Sink sink = {});
  ~WarningObserver() override;
  /// Passes the call on.
  void on_event(const Event& event) override;
  /// Passes the call on.
  void on_round_trip(std::string_view server, std::chrono::nanoseconds duration) override;
  /// Passes the call on.
  void on_grant(std::string_view server, GrantKind kind) override;
  /// Reports the warning, and passes the call on.
  void on_warning(WarningKind kind, std::string_view text) override;

 private:
  std::shared_ptr<Observer> next_;
  Sink sink_;
};

/// Writes a line for each event, to standard error or to a function.
///
/// Texts stand in quotation marks, with backslashes as escapes for quotation marks, backslashes and
/// bytes that can't be shown. So no key can add a field or a line.
///
/// If nobody reads standard error, an event waits for up to 100 ms. Further lines are left out
/// until it is read again. Then a line such as `memcachedlock unwritten lines=3` reports how many
/// are missing. Lines on standard error have up to 4096 bytes.
class MEMCACHEDLOCK_EXPORT LogObserver : public Observer {
 public:
  /// Makes an observer that writes to standard error.
  LogObserver();
  /// Makes an observer that calls `sink` with each line, which ends in a newline.
  ///
  /// Several threads may call `sink` at the same time.
  explicit LogObserver(std::function<void(std::string_view line)> sink);
  ~LogObserver() override;
  /// Writes a line for the event.
  void on_event(const Event& event) override;

 private:
  std::function<void(std::string_view)> sink_;  // empty: standard error
};

}  // namespace memcachedlock

#pragma pop_macro("slots")
