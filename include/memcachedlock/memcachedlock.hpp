/// @file
/// The umbrella header, which includes the whole API except the optional headers named below.
///
/// Construct one MemcachedClient (client.hpp) for your servers, and then choose a lock:
///
/// | To                                         | Use            | Documented in     |
/// |--------------------------------------------|----------------|-------------------|
/// | exclude other processes from a resource    | `Lock`         | lock.hpp          |
/// | reenter a lock that you already hold       | `RLock`        | rlock.hpp         |
/// | run every call of a function under a lock  | `with_lock()`  | with_lock.hpp     |
/// | avoid conflicts in optimistic transactions | `with_zlock()` | with_lock.hpp     |
/// | do the same with a lock object             | `ZLock`        | zlock.hpp         |
/// | lock several keys at once                  | `LockSet`      | lock_set.hpp      |
/// | tolerate the failure of one server         | `MajorityLock` | majority_lock.hpp |
/// | elect a leader                             | `LockedWorker` | worker.hpp        |
///
/// All lock classes share the member functions and thread safety that lock_base.hpp describes.
/// Lease durations, wait timeouts, reader-writer locks and semaphores are set in options.hpp and
/// zlock_options.hpp, and network timeouts, TLS and authentication in client_options.hpp. The
/// exceptions are in error.hpp, and the events for logging and metrics in observer.hpp.
///
/// A lock is a lease, so it can be lost while its holder is still working. lease.hpp shows how to
/// detect the loss, and fencing_token.hpp how a store rejects a former holder's writes.
///
/// Include the optional headers yourself: asio.hpp for event loops, postgres.hpp, postgres_lock.hpp
/// and sqlite.hpp for databases, prometheus.hpp for metrics, fmt.hpp for formatting with fmt, and
/// testing.hpp for unit tests.
#pragma once

#include "memcachedlock/detail/export.hpp"

// Basic locks and function wrappers.
// See also lock_base.hpp and asio.hpp.
#include "memcachedlock/lock.hpp"             // IWYU pragma: export
#include "memcachedlock/locked.hpp"           // IWYU pragma: export
#include "memcachedlock/locked_function.hpp"  // IWYU pragma: export
#include "memcachedlock/rlock.hpp"            // IWYU pragma: export
#include "memcachedlock/with_lock.hpp"        // IWYU pragma: export
#include "memcachedlock/zlock.hpp"            // IWYU pragma: export

// Clients, options, results and exceptions.
#include "memcachedlock/client.hpp"          // IWYU pragma: export
#include "memcachedlock/client_options.hpp"  // IWYU pragma: export
#include "memcachedlock/dont_lock.hpp"       // IWYU pragma: export
#include "memcachedlock/error.hpp"           // IWYU pragma: export
#include "memcachedlock/fencing_token.hpp"   // IWYU pragma: export
#include "memcachedlock/key.hpp"             // IWYU pragma: export
#include "memcachedlock/lease.hpp"           // IWYU pragma: export
#include "memcachedlock/options.hpp"         // IWYU pragma: export
#include "memcachedlock/release.hpp"         // IWYU pragma: export
#include "memcachedlock/servers.hpp"         // IWYU pragma: export
#include "memcachedlock/version.hpp"         // IWYU pragma: export
#include "memcachedlock/zlock_options.hpp"   // IWYU pragma: export

// Multi-key locks, majority locks, custom lock types and leader election.
#include "memcachedlock/lock_set.hpp"       // IWYU pragma: export
#include "memcachedlock/majority_lock.hpp"  // IWYU pragma: export
#include "memcachedlock/with_lockable.hpp"  // IWYU pragma: export
#include "memcachedlock/worker.hpp"         // IWYU pragma: export

// Transactional stores.
// See also postgres.hpp, postgres_lock.hpp, sqlite.hpp and fence_options.hpp.
#include "memcachedlock/any_of.hpp"            // IWYU pragma: export
#include "memcachedlock/conflict_if.hpp"       // IWYU pragma: export
#include "memcachedlock/deferred_release.hpp"  // IWYU pragma: export
#include "memcachedlock/deferred_waits.hpp"    // IWYU pragma: export
#include "memcachedlock/transaction.hpp"       // IWYU pragma: export

// Administration, monitoring and testing.
// See also prometheus.hpp and testing.hpp.
#include "memcachedlock/diagnosis.hpp"     // IWYU pragma: export
#include "memcachedlock/inspect.hpp"       // IWYU pragma: export
#include "memcachedlock/move_servers.hpp"  // IWYU pragma: export
#include "memcachedlock/observer.hpp"      // IWYU pragma: export

/// Distributed locks on memcached.
///
/// A MemcachedClient manages the connections to the servers. Lock, RLock and ZLock provide the
/// interface of a standard mutex, and with_lock(), with_rlock() and with_zlock() wrap a function so
/// that each call runs under a lock.
namespace memcachedlock {}
