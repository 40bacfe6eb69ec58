// Manages an owner's enclosing leases while an inner hold cannot reenter one of them (PROTOCOL.md,
// "Rules of growing leases" and "Rules of restarts").
#pragma once

#include "../lease/key_lease.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Ends the lease if it is unexposed (no application code has seen it), so that an inner hold can
/// acquire the key from scratch. The enclosing hold continues unlocked, as it would in an outage.
/// It never saw a fencing token, so the inner hold may safely get a new one.
void give_up_if_unexposed(KeyLease& lease);

/// Returns whether the owner can yield the lease and wait for its key again without violating its
/// lock order.
[[nodiscard]] bool can_yield_lease(const OwnerId& owner, const KeyLease& lease);

/// Yields each of the owner's leases that satisfies can_yield_lease() or was lost while unexposed.
/// Called after memcached was restarted or flushed.
void yield_outer_leases(const OwnerId& owner);

/// Extends the owner's ZLocks while an inner hold waits for its restart guard, and calls
/// yield_outer_leases() if an unexposed lease has been lost. Returns when the next call is due.
[[nodiscard]] Clock::time_point maintain_outer_leases(const OwnerId& owner);

}  // namespace memcachedlock::detail
