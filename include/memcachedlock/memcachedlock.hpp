// The umbrella header. It includes the whole API except asio.hpp, fmt.hpp, postgres.hpp,
// postgres_lock.hpp, sqlite.hpp, fence_options.hpp (which postgres.hpp and sqlite.hpp include),
// prometheus.hpp and testing.hpp.
#pragma once

#include "memcachedlock/detail/export.hpp"

// The basic locks and the function wrappers.
#include "memcachedlock/lock.hpp"             // IWYU pragma: export
#include "memcachedlock/locked.hpp"           // IWYU pragma: export
#include "memcachedlock/locked_function.hpp"  // IWYU pragma: export
#include "memcachedlock/rlock.hpp"            // IWYU pragma: export
#include "memcachedlock/with_lock.hpp"        // IWYU pragma: export
#include "memcachedlock/zlock.hpp"            // IWYU pragma: export

// Their parameter, result and exception types.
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

// Support for transactional stores, on which postgres.hpp and sqlite.hpp build.
#include "memcachedlock/any_of.hpp"            // IWYU pragma: export
#include "memcachedlock/conflict_if.hpp"       // IWYU pragma: export
#include "memcachedlock/deferred_release.hpp"  // IWYU pragma: export
#include "memcachedlock/deferred_waits.hpp"    // IWYU pragma: export
#include "memcachedlock/transaction.hpp"       // IWYU pragma: export

// Administration and monitoring.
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
