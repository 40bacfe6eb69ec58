// Manages the leases that an owner already holds (its outer leases) while a nested acquire cannot
// reenter one of them, for example after memcached was restarted.
//
// An unexposed lease (spec/renewal_policy.hpp) can be yielded, which means giving it up so that the
// nested acquire can lock the key from scratch. See PROTOCOL.md, "Rules of reentry".
#pragma once

#include "../lease/key_lease.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Ends the lease if no application code has seen it, so that a nested acquire can lock the key
/// from scratch. The enclosing function continues without the lock, as it would in an outage. That
/// function never saw a fencing token, so the nested acquire may safely get a new one.
void give_up_if_unexposed(KeyLease& lease);

/// Returns whether the owner can give up the lease and wait for its key again without violating its
/// lock order.
[[nodiscard]] bool can_yield_lease(const OwnerId& owner, const KeyLease& lease);

/// Gives up the owner's leases after memcached was restarted or flushed, so that a nested acquire
/// can lock their keys again. Keeps any lease that application code has seen, and any held lease
/// that is needed to preserve the lock order (see can_yield_lease()). A deadlock with a database
/// row that the enclosing function has locked remains possible.
void yield_outer_leases(const OwnerId& owner);

/// Keeps the owner's ZLocks from expiring while a nested acquire is delayed by a restart or flush
/// of memcached. Also calls yield_outer_leases() if a lease was lost before any application code
/// saw it. Returns when the next call is due.
[[nodiscard]] Clock::time_point maintain_outer_leases(const OwnerId& owner);

}  // namespace memcachedlock::detail
