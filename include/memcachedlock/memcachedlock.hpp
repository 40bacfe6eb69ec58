// All of the library, except the headers for Boost.Asio, PostgreSQL, SQLite and Prometheus.
#pragma once

#include "memcachedlock/detail/export.hpp"

// The three locks, and their wrappers.
#include "memcachedlock/lock.hpp"             // IWYU pragma: export
#include "memcachedlock/locked.hpp"           // IWYU pragma: export
#include "memcachedlock/locked_function.hpp"  // IWYU pragma: export
#include "memcachedlock/rlock.hpp"            // IWYU pragma: export
#include "memcachedlock/with_lock.hpp"        // IWYU pragma: export
#include "memcachedlock/zlock.hpp"            // IWYU pragma: export

// What these take, return and throw.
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

// Further locks.
#include "memcachedlock/lock_set.hpp"       // IWYU pragma: export
#include "memcachedlock/majority_lock.hpp"  // IWYU pragma: export
#include "memcachedlock/with_lockable.hpp"  // IWYU pragma: export
#include "memcachedlock/worker.hpp"         // IWYU pragma: export

// Stores with transactions. postgres.hpp and sqlite.hpp build on these.
#include "memcachedlock/any_of.hpp"            // IWYU pragma: export
#include "memcachedlock/conflict_if.hpp"       // IWYU pragma: export
#include "memcachedlock/deferred_release.hpp"  // IWYU pragma: export
#include "memcachedlock/deferred_waits.hpp"    // IWYU pragma: export
#include "memcachedlock/transaction.hpp"       // IWYU pragma: export

// Tools for operators.
#include "memcachedlock/diagnosis.hpp"     // IWYU pragma: export
#include "memcachedlock/inspect.hpp"       // IWYU pragma: export
#include "memcachedlock/move_servers.hpp"  // IWYU pragma: export
#include "memcachedlock/observer.hpp"      // IWYU pragma: export

/// Distributed locks on memcached.
///
/// A MemcachedClient names the servers. Lock, RLock and ZLock are locks with the members of a
/// mutex. with_lock(), with_rlock() and with_zlock() wrap a function that runs under a lock.
namespace memcachedlock {}
