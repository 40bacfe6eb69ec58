// The errors that the library throws. Their texts say what happened, and what to do.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <stdexcept>
#include <string>

namespace memcachedlock {

/// Base of all errors of this library. Its text says what happened and what to do about it.
///
/// Misuse of a lock throws std::system_error instead, as with the standard's locks. An example is
/// release() of a lock that the thread does not hold.
class MEMCACHEDLOCK_EXPORT Error : public std::runtime_error {
 public:
  /// Makes an error whose text is `what` with the name of the library in front.
  explicit Error(const std::string& what, std::string key = {}, std::string server = {});
  ~Error() override;

  /// Returns the key that the error is about, shortened if it is long. Empty if there is none.
  [[nodiscard]] const std::string& key() const noexcept { return key_; }
  /// Returns the address of the server that the error is about. Empty if there is none.
  [[nodiscard]] const std::string& server() const noexcept { return server_; }

 private:
  std::string key_;
  std::string server_;
};

/// A server did not answer in time, or can't be reached. Trying again later may help.
///
/// The text names the cause, which can also be one of these:
/// - All connections of the client were in use (ClientOptions::connections).
/// - The system could not start a thread.
/// - A server restarted, or the server list changed, during the request.
/// - A new server list, or a lease longer than any before, is first used while a server is down.
///
/// With OnUnavailable::proceed, an acquire continues without the lock instead.
class MEMCACHEDLOCK_EXPORT Unavailable : public Error {
 public:
  using Error::Error;
  ~Unavailable() override;
};

/// A server answered, but not in a way that a lock can use. The text says what to do.
///
/// Most causes are settings:
/// - The server is not memcached, or asks for a login.
/// - It runs without compare-and-swap (`-C`), or its memory is full.
/// - Another program uses the name of the lock's item: change ClientOptions::prefix.
///
/// One cause is load: too many clients change the lock at the same time. Trying again later may
/// help then. With OnUnavailable::proceed, an acquire continues without the lock instead.
class MEMCACHEDLOCK_EXPORT ServerError : public Error {
 public:
  using Error::Error;
  ~ServerError() override;
};

/// Clients use different server lists, so this client does not lock.
///
/// With different lists, the same key could have one holder at each of two servers. Give all
/// clients the same server list; to change the list of running clients, use move_servers(). The
/// error is also thrown if one server name leads to several servers.
///
/// The client can only notice the difference if both lists have a server in common. Until the lists
/// agree, each use of any key throws the error. ZLock and OnUnavailable::proceed do not suppress
/// it, because it reports a wrong configuration, not an outage. The exception is a host name that
/// has moved to a new server: a ZLock that may run unlocked takes that for an outage.
class MEMCACHEDLOCK_EXPORT ServersDiffer : public ServerError {
 public:
  /// Makes an error with the server lists of this client and of the others.
  ServersDiffer(const std::string& what, std::string ours, std::string theirs, std::string key = {},
                std::string server = {});
  ~ServersDiffer() override;

  /// Returns the server list of this client, sorted.
  [[nodiscard]] const std::string& ours() const noexcept { return ours_; }
  /// Returns the server list of the other clients. `OLD > NEW` while it changes; empty if the lists
  /// are not the cause.
  [[nodiscard]] const std::string& theirs() const noexcept { return theirs_; }

 private:
  std::string ours_;
  std::string theirs_;
};

/// The users of a key disagree about how many may hold it, so the acquire fails.
///
/// Granting the lock could give it too many holders. All users of a key must give the same
/// LockOptions::slots and the same LockOptions::majority. An exclusive lock with one slot may be
/// mixed with any number of slots: it waits until all are free. ZLock and OnUnavailable::proceed do
/// not suppress this error.
class MEMCACHEDLOCK_EXPORT SlotsDiffer : public Error {
 public:
  /// Makes an error with the number of slots of this lock and of its holder.
  SlotsDiffer(const std::string& what, int ours, int theirs, std::string key = {},
              std::string server = {});
  ~SlotsDiffer() override;

  /// Returns the number of slots that this lock asks for. 0: it is shared.
  [[nodiscard]] int ours() const noexcept { return ours_; }
  /// Returns the number of slots that the holder asked for. 0: it is shared.
  [[nodiscard]] int theirs() const noexcept { return theirs_; }

 private:
  int ours_;
  int theirs_;
};

/// Waiting for the lock would never end, so the acquire fails at once.
///
/// There are two cases:
/// - The owner already holds the lock shared, or one of its slots, and now wants it exclusively.
///   Release it first, or lock it exclusively from the beginning.
/// - An Observer or a callback of lost() waits in a thread of the library. Use try_lock() there.
///
/// ZLock and OnUnavailable::proceed do not suppress this error.
class MEMCACHEDLOCK_EXPORT WouldDeadlock : public Error {
 public:
  using Error::Error;
  ~WouldDeadlock() override;
};

/// The lock was lost before the work under it had ended. Another holder may have worked meanwhile.
///
/// To prevent it, use a longer LockOptions::timeout, or LockOptions::renew. To keep late writes out
/// of a database, call fence() in each transaction. The error is thrown by
/// - with_lock() after the function has ended: its writes are not undone;
/// - fence() before the commit: abort the transaction and begin again;
/// - an RLock that its owner enters again after the lease was lost.
class MEMCACHEDLOCK_EXPORT LeaseLost : public Error {
 public:
  using Error::Error;
  ~LeaseLost() override;
};

/// A key is empty, or does not fit the call.
///
/// A key does not fit in these cases:
/// - a LockSet without keys, or with more than LockSet::max_keys;
/// - Lease::fencing_token() for a key that the lease does not have, or without the key if it has
///   several;
/// - break_lock() for a lock with another ClientOptions::prefix.
class MEMCACHEDLOCK_EXPORT InvalidKey : public Error {
 public:
  using Error::Error;
  ~InvalidKey() override;
};

/// The server list is malformed, or a server is none of the client's. The text names the entry.
class MEMCACHEDLOCK_EXPORT InvalidServers : public Error {
 public:
  using Error::Error;
  ~InvalidServers() override;
};

/// An option is out of its range. The text names the option and its range.
class MEMCACHEDLOCK_EXPORT InvalidOption : public Error {
 public:
  using Error::Error;
  ~InvalidOption() override;
};

/// The lock was not acquired within the limit of the wait.
///
/// The limit is LockOptions::max_wait, or that of with_lockable(). try_lock_for() returns false
/// instead of throwing.
class MEMCACHEDLOCK_EXPORT TimedOut : public Error {
 public:
  using Error::Error;
  ~TimedOut() override;
};

/// The acquire was refused at once, because this process has too many calls for the key.
///
/// The limit is LockOptions::max_pending. A wrapped function has not run, so a service can tell its
/// caller to try again later.
class MEMCACHEDLOCK_EXPORT Overloaded : public TimedOut {
 public:
  using TimedOut::TimedOut;
  ~Overloaded() override;
};

/// The wait timed out while the restart guard was blocking the lock.
///
/// memcached is new or was restarted or flushed, and grants no lock until earlier leases have
/// expired (see RestartGuard). A service should report this as an outage rather than as contention.
class MEMCACHEDLOCK_EXPORT RestartGuardTimeout : public TimedOut {
 public:
  using TimedOut::TimedOut;
  ~RestartGuardTimeout() override;
};

/// The wait for a lock was cancelled, or move_servers() was stopped.
class MEMCACHEDLOCK_EXPORT Cancelled : public Error {
 public:
  using Error::Error;
  ~Cancelled() override;
};

}  // namespace memcachedlock
