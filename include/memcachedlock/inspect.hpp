// Shows the holders and waiters of locks, and frees a lock by hand: for operators and their tools.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/client.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/options.hpp"

#pragma push_macro("slots")  // a keyword of Qt
#undef slots

namespace memcachedlock {

/// A thread that holds a lock or waits for it.
struct Participant {
  std::string token;  ///< The same as acquisition_id(). It is no fencing token.
  std::string host;   ///< Host name, as gethostname() returns it.
  int pid = 0;        ///< Process id on that host.
  int thread = 0;     ///< Thread id of the thread that asked for the lock, as gettid() returns it.
  std::string note = {};  ///< LockOptions::note, as it was given.

  /// Identifies this acquire. No two acquires have the same id.
  [[nodiscard]] const std::string& acquisition_id() const noexcept { return token; }

  /// Returns whether both are the same acquire.
  friend bool operator==(const Participant&, const Participant&) = default;
};

/// Returns the beginning of Participant::acquisition_id() that all acquires of this process have in
/// common.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string own_token_prefix();

/// The holders and waiters of a lock at one moment.
///
/// If there are several holders, the times and the fencing token are those of the first one. The
/// times are off by the difference between the clocks of the holder's host and this host. If that
/// difference is large, or the lock has had waiters, the times are exact to a few seconds.
struct LockStatus {
  /// Key as it was given to inspect(). list_locks() returns `scope^key` if there is a scope. A key
  /// with control characters or of more than 400 bytes is shown as 64 digits. inspect() accepts all
  /// of these forms.
  std::string key;
  std::string item;    ///< Name of the lock's item on the server.
  std::string server;  ///< Address of the home server.
  /// Second server that keeps the lock while the server list changes. Empty otherwise.
  std::string moves_to;
  /// Whether the lock is reserved: for the owner of a ZLock, or by LockOptions::at_least.
  bool reserved = false;
  /// Name of the owner if it has one (OwnerId::named()). Empty otherwise.
  std::string owner;
  /// Mode in which the lock is held.
  Mode mode = Mode::exclusive;
  int slots = 1;  ///< LockOptions::slots of the holders.
  /// Holders of the lock: several if it is shared or has slots. A named owner has one for each
  /// process.
  std::vector<Participant> holders;
  /// Waiters in the queue, in order. A local queue of threads appears as one waiter.
  std::vector<Participant> waiters;
  /// Length of the lease.
  std::chrono::milliseconds timeout{0};
  /// Time until the lease ends. 0 if it has ended. No value if the lock was just granted to a
  /// waiter that has not confirmed it yet. For a reservation it may be more than `timeout`.
  std::optional<std::chrono::milliseconds> lease_left;
  /// Time since the lock was acquired. No value if `lease_left` has none.
  std::optional<std::chrono::milliseconds> held_for;
  /// How long holders have recently kept the lock. 0 if that is not known.
  std::chrono::microseconds usual_hold{0};
  /// Number of releases since the lock was last free without waiters.
  std::uint64_t releases = 0;
  /// Fencing token of the holder. {0, 0} if it is not known, for example before the first renewal
  /// of a lock that has had waiters.
  FencingToken token;
};

/// Returns the holders and waiters of a lock. No value if the lock is free. Thread safe.
///
/// After a restart, even a free lock may not be granted yet: see Diagnosis::guard_age.
/// @param key The key, or LockStatus::key of a lock that list_locks() has returned.
/// @param scope LockOptions::scope of the lock.
/// @throws InvalidKey if `key` is empty.
/// @throws Unavailable if the server does not answer.
/// @throws ServersDiffer if other clients use another server list.
/// @throws ServerError if the item of that name is not a lock.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::optional<LockStatus> inspect(const MemcachedClient& client,
                                                                     std::string_view key,
                                                                     std::string_view scope = {});

/// Returns all locks of one server, sorted by key.
///
/// The list has the locks with the client's ClientOptions::prefix. It needs memcached 1.4.31 or
/// later, without a login. Before memcached 1.6.10, a lock that changes during the call can be
/// missing. Thread safe.
/// @param limit Longest time for reading the names of all items on the server.
/// @throws InvalidServers if `server` is none of the client's.
/// @throws Unavailable if the server does not answer, or if the names take longer than `limit`.
/// @throws ServersDiffer if other clients use another server list.
/// @throws ServerError if the server does not list its items.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::vector<LockStatus> list_locks(
    const MemcachedClient& client, const ServerAddress& server,
    std::chrono::milliseconds limit = std::chrono::minutes(1));

/// The result of break_lock().
enum class Broken {
  freed,   ///< The lock was taken from its holders. It is free, or the first waiter has it.
  changed  ///< These holders had already left the lock. Later holders keep it.
};

/// Frees a lock whose holder has died or hangs.
///
/// The holders in `status` lose the lock, even if they have renewed their lease meanwhile. Later
/// holders keep it. A holder that is still alive works on until its next renewal. Until then only a
/// fencing token can keep its writes out of a store. Thread safe.
/// @throws InvalidKey if the lock has another ClientOptions::prefix.
/// @throws Unavailable if the server does not answer.
/// @throws ServerError if the server does not answer as memcached does.
MEMCACHEDLOCK_EXPORT Broken break_lock(const MemcachedClient& client, const LockStatus& status);

}  // namespace memcachedlock

#pragma pop_macro("slots")
