// The exceptions that the library throws. See `examples/guide/errors.md` for troubleshooting.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <optional>
#include <stdexcept>
#include <string>

#include "memcachedlock/detail/formatter.hpp"

namespace memcachedlock {

/// Identifies the class of an Error. Later releases may add values.
enum class ErrorCode {
  other,                  ///< Error itself, which the library uses when no other class fits.
  unavailable,            ///< Unavailable
  server_error,           ///< ServerError
  servers_differ,         ///< ServersDiffer
  slots_differ,           ///< SlotsDiffer
  would_deadlock,         ///< WouldDeadlock
  lease_lost,             ///< LeaseLost and FenceRejected
  invalid_key,            ///< InvalidKey
  invalid_servers,        ///< InvalidServers
  invalid_option,         ///< InvalidOption
  timed_out,              ///< TimedOut
  overloaded,             ///< Overloaded
  restart_guard_timeout,  ///< RestartGuardTimeout
  cancelled               ///< Cancelled
};

/// The base class of the library's exceptions.
///
/// The message says what happened and what to do about it. See `examples/guide/errors.md` for
/// troubleshooting.
///
/// Misuse of a lock, such as calling release() on a lock that the thread does not hold, throws
/// std::system_error instead, as the standard library's locks do.
class MEMCACHEDLOCK_EXPORT Error : public std::runtime_error {
 public:
  /// Constructs an error whose message is `what`, prefixed with the name of the library.
  explicit Error(const std::string& what, std::string key = {}, std::string server = {});
  /// Constructs a copy that has the code() of `other`, even if `other` is of a derived class.
  Error(const Error& other);
  /// Copies the message, key, server and code() of `other`.
  Error& operator=(const Error& other);
  ~Error() override;

  /// Returns the code of the most derived of the classes in this header, so that one `catch` clause
  /// and a `switch` can tell all errors apart. A copy keeps the code of its original, so you can
  /// also return errors in a `std::expected<T, Error>`. Such a copy is only an Error, so do not
  /// cast it to the class that its code names.
  [[nodiscard]] virtual ErrorCode code() const noexcept { return code_or(ErrorCode::other); }
  /// Returns the affected key, shortened if it is long, or an empty string if there is none.
  [[nodiscard]] const std::string& key() const noexcept { return key_; }
  /// Returns the address of the affected server, or an empty string if there is none.
  [[nodiscard]] const std::string& server() const noexcept { return server_; }

 protected:
  /// Returns the code of the original if this error is a copy, and otherwise `own_code`.
  [[nodiscard]] ErrorCode code_or(ErrorCode own_code) const noexcept {
    return copied_code_.value_or(own_code);
  }

 private:
  std::string key_;
  std::string server_;
  std::optional<ErrorCode> copied_code_;
};

/// Thrown when a server is unreachable or does not respond in time. A later retry may succeed.
///
/// The message names the cause, which can also be one of the following:
/// - The client's connection pool was exhausted (ClientOptions::connections).
/// - The system could not start a thread.
/// - A server restarted, or the server list changed, during the operation.
/// - A server was down when a new server list was first used.
/// - A server was down when a client requested a longer lease than any used before.
///
/// memcached may still have stored the lock, which then blocks the key until the library removes it
/// in the background or it expires. With OnUnavailable::proceed, an acquisition continues without
/// the lock instead of throwing.
class MEMCACHEDLOCK_EXPORT Unavailable : public Error {
 public:
  using Error::Error;
  ~Unavailable() override;
  ErrorCode code() const noexcept override { return ErrorCode::unavailable; }
};

/// Thrown when a server responds but cannot be used for the lock. The message says what to do.
///
/// The cause is usually a configuration problem:
/// - The server is not memcached, or requires authentication. With the text protocol, missing
///   authentication is reported as Unavailable instead.
/// - The server has compare-and-swap disabled (`-C`), or is out of memory.
/// - The server has evicted items, so it could evict a lock too. See `examples/guide/memcached.md`.
/// - Another application uses the same item name as the lock. Change ClientOptions::prefix.
///
/// The error also occurs under overload, when too many clients modify the same lock concurrently.
/// In that case, a later retry may succeed. With OnUnavailable::proceed, an acquisition continues
/// without the lock instead of throwing.
class MEMCACHEDLOCK_EXPORT ServerError : public Error {
 public:
  using Error::Error;
  ~ServerError() override;
  ErrorCode code() const noexcept override { return code_or(ErrorCode::server_error); }
};

/// Thrown when clients use different server lists, or when one server name resolves to several
/// servers.
///
/// With different lists, two clients could hold the same key on different servers, so the client
/// refuses to lock. Every operation on any key throws until the lists agree. Give all clients the
/// same list, and use move_servers() to change it while they are running. A mismatch can be
/// detected only if the two lists have a server in common.
///
/// This is a configuration error rather than an outage, so ZLock and OnUnavailable::proceed do not
/// suppress it. The exception is a host name that now resolves to a new server: a fail-open ZLock
/// treats the change as an outage and runs unlocked.
class MEMCACHEDLOCK_EXPORT ServersDiffer : public ServerError {
 public:
  /// Constructs an error from the server lists of this client and of the other clients.
  ServersDiffer(const std::string& what, std::string ours, std::string theirs, std::string key = {},
                std::string server = {});
  ~ServersDiffer() override;
  ErrorCode code() const noexcept override { return ErrorCode::servers_differ; }

  /// Returns this client's server list, sorted.
  [[nodiscard]] const std::string& ours() const noexcept { return ours_; }
  /// Returns the other clients' server list. It is `OLD > NEW` during a server list change, and
  /// empty if the error was not caused by different lists.
  [[nodiscard]] const std::string& theirs() const noexcept { return theirs_; }

 private:
  std::string ours_;
  std::string theirs_;
};

/// Thrown when the users of a key disagree about how many holders it may have.
///
/// The acquisition fails because the lock could otherwise get too many holders. All users of a key
/// must use the same LockOptions::slots and LockOptions::majority, and a mismatch is detected only
/// while they use the key at the same time. As an exception, an exclusive lock with one slot can be
/// mixed with a semaphore of any size, and waits until all slots are free. ZLock and
/// OnUnavailable::proceed do not suppress this error.
class MEMCACHEDLOCK_EXPORT SlotsDiffer : public Error {
 public:
  /// Constructs an error from the slot counts of this lock and of the current holder.
  SlotsDiffer(const std::string& what, int ours, int theirs, std::string key = {},
              std::string server = {});
  ~SlotsDiffer() override;
  ErrorCode code() const noexcept override { return ErrorCode::slots_differ; }

  /// Returns the number of slots that this lock specified, or 0 for a shared lock.
  [[nodiscard]] int ours() const noexcept { return ours_; }
  /// Returns the number of slots that the holder specified, or 0 for a shared lock.
  [[nodiscard]] int theirs() const noexcept { return theirs_; }

 private:
  int ours_;
  int theirs_;
};

/// Thrown when waiting for the lock would deadlock.
///
/// The error is thrown immediately in two cases:
/// - The owner holds a shared lock or a semaphore slot, and tries to upgrade to an exclusive lock.
///   Release the lock first, or acquire it exclusively from the start.
/// - An Observer or a lost() callback would have to wait for a lock on one of the library's
///   threads. Use try_lock() there.
///
/// ZLock and OnUnavailable::proceed do not suppress these two errors.
///
/// A blocking call without a wait timeout also throws it after waiting for one lease duration, if
/// the key's holder is the calling thread or is waiting, directly or indirectly, for a lock of that
/// thread. A fail-open ZLock never throws for such a cycle, but runs unlocked. A lock counts as
/// held by the thread that acquired it until the object is moved, so move a lock that another
/// thread will release. A second shared hold that queues behind a writer is also a cycle, even if
/// the writer would time out.
///
/// Some deadlocks are not detected, and last until a wait timeout, a stop request or
/// LockOptions::max_hold ends them. That applies if the cycle includes one of these:
/// - a majority lock, a wait for a semaphore slot, or an asynchronous call;
/// - a mutex, a task or a database row lock;
/// - clients with different server lists or prefixes, or a proxy with a failed node;
/// - a held lock that has an explicit `owner`, was moved, or was passed to
///   `until_transaction_ends`;
/// - a fail-open ZLock object that several threads share.
///
/// Conversely, another process that locks the same keys in the opposite order can see a cycle that
/// no longer exists, for up to 1 s after a lock object was moved or 4 s after a wait has ended.
class MEMCACHEDLOCK_EXPORT WouldDeadlock : public Error {
 public:
  using Error::Error;
  ~WouldDeadlock() override;
  ErrorCode code() const noexcept override { return ErrorCode::would_deadlock; }
};

/// Thrown when a lock was lost before the work under it finished, so another holder may have run
/// concurrently.
///
/// The meaning depends on where it is thrown:
/// - From with_lock(), the function has already returned, and its writes are not undone. Its result
///   is discarded, so store it in a variable of the caller if you need it.
/// - From fence(), which throws the subclass FenceRejected, the transaction has not committed.
/// - From an RLock, the owner tried to reenter the lock after losing the lease.
///
/// The message names the likely cause. A longer lease (LockOptions::timeout) survives longer
/// outages and pauses of the process. To keep a former holder's writes out of a database, call
/// fence() in each transaction. See `examples/guide/guarantees.md`.
class MEMCACHEDLOCK_EXPORT LeaseLost : public Error {
 public:
  using Error::Error;
  ~LeaseLost() override;
  ErrorCode code() const noexcept override { return ErrorCode::lease_lost; }
};

/// Thrown when fence() rejects a writer, because a later holder has written or because the writer
/// holds no lock. Its code() is that of LeaseLost.
///
/// You can safely repeat the rejected transaction after you have rolled it back and acquired the
/// lock again. Do not repeat the transactions that the same function has already committed.
class MEMCACHEDLOCK_EXPORT FenceRejected : public LeaseLost {
 public:
  using LeaseLost::LeaseLost;
  ~FenceRejected() override;
};

/// Thrown when a key is empty or is not valid for the call.
///
/// Apart from an empty key, the causes are:
/// - A LockSet has no keys, or more than LockSet::max_keys.
/// - Lease::fencing_token() is called with a key that the lease does not cover.
/// - Lease::fencing_token() is called without a key, but the lease has several tokens.
/// - break_lock() is called for a lock with a different ClientOptions::prefix.
class MEMCACHEDLOCK_EXPORT InvalidKey : public Error {
 public:
  using Error::Error;
  ~InvalidKey() override;
  ErrorCode code() const noexcept override { return ErrorCode::invalid_key; }
};

/// Thrown when a server list is malformed, or a server is not in the client's list. The message
/// names the entry.
class MEMCACHEDLOCK_EXPORT InvalidServers : public Error {
 public:
  using Error::Error;
  ~InvalidServers() override;
  ErrorCode code() const noexcept override { return ErrorCode::invalid_servers; }
};

/// Thrown when an option is out of range. The message names the option and its range.
class MEMCACHEDLOCK_EXPORT InvalidOption : public Error {
 public:
  using Error::Error;
  ~InvalidOption() override;
  ErrorCode code() const noexcept override { return ErrorCode::invalid_option; }
};

/// Thrown when a lock is not acquired within the wait timeout or before the deadline.
///
/// The limit comes from LockOptions::max_wait, Locked::with_deadline() or with_lockable().
/// try_lock_for() returns false instead of throwing.
class MEMCACHEDLOCK_EXPORT TimedOut : public Error {
 public:
  using Error::Error;
  ~TimedOut() override;
  ErrorCode code() const noexcept override { return code_or(ErrorCode::timed_out); }
};

/// Thrown immediately when this process already has LockOptions::max_pending calls for the key
/// (load shedding).
///
/// A wrapped function has not run, so a service can tell its caller to retry later.
class MEMCACHEDLOCK_EXPORT Overloaded : public TimedOut {
 public:
  using TimedOut::TimedOut;
  ~Overloaded() override;
  ErrorCode code() const noexcept override { return ErrorCode::overloaded; }
};

/// Thrown when a wait times out, or Locked::try_call() gives up, while the restart guard is
/// blocking the lock.
///
/// memcached is new or was restarted or flushed, so no lock is granted until earlier leases have
/// expired (see RestartGuard). A service should report this as an outage rather than as contention.
///
/// Two kinds of wait throw a plain TimedOut although a restart is the cause:
/// - A deadline passes during a restart pause that no guard follows, as with RestartGuard::pause.
/// - A majority lock times out while one server is in the restart guard and another refuses
///   connections, and the call uses a deadline, with_lockable() or a deferred wait.
class MEMCACHEDLOCK_EXPORT RestartGuardTimeout : public TimedOut {
 public:
  using TimedOut::TimedOut;
  ~RestartGuardTimeout() override;
  ErrorCode code() const noexcept override { return ErrorCode::restart_guard_timeout; }
};

/// Thrown when the wait for a lock is canceled, or when move_servers() is stopped.
///
/// A nested acquisition with a stopped token also throws it, although the enclosing function may
/// already have begun writing.
class MEMCACHEDLOCK_EXPORT Cancelled : public Error {
 public:
  using Error::Error;
  ~Cancelled() override;
  ErrorCode code() const noexcept override { return ErrorCode::cancelled; }
};

/// @cond
template <>
constexpr std::string_view detail::enumerator_name(ErrorCode value) noexcept {
  switch (value) {
    case ErrorCode::other:
      return "other";
    case ErrorCode::unavailable:
      return "unavailable";
    case ErrorCode::server_error:
      return "server_error";
    case ErrorCode::servers_differ:
      return "servers_differ";
    case ErrorCode::slots_differ:
      return "slots_differ";
    case ErrorCode::would_deadlock:
      return "would_deadlock";
    case ErrorCode::lease_lost:
      return "lease_lost";
    case ErrorCode::invalid_key:
      return "invalid_key";
    case ErrorCode::invalid_servers:
      return "invalid_servers";
    case ErrorCode::invalid_option:
      return "invalid_option";
    case ErrorCode::timed_out:
      return "timed_out";
    case ErrorCode::overloaded:
      return "overloaded";
    case ErrorCode::restart_guard_timeout:
      return "restart_guard_timeout";
    case ErrorCode::cancelled:
      return "cancelled";
  }
  return "unknown";
}
/// @endcond

}  // namespace memcachedlock
