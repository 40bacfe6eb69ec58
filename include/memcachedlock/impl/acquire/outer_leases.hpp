// What becomes of an owner's leases when an inner level can't enter one of them (PROTOCOL.md,
// "Rules of growing leases" and "Rules of restarts").
#pragma once

#include "../lease/key_lease.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Ends a lease if no code has seen it, so that an inner level can acquire the key anew. The outer
/// level goes on as in an outage. It has seen no fencing token, so the inner one may get a new one.
void give_up_if_unexposed(KeyLease& lease);

/// Returns whether the owner can give the lease up and wait for its key again, without breaking its
/// order of locks.
[[nodiscard]] bool can_yield_lease(const OwnerId& owner, const KeyLease& lease);

/// After memcached has lost its memory: gives up each lease of the owner that can_yield_lease(), or
/// that was lost unseen.
void yield_outer_leases(const OwnerId& owner);

/// Extends the owner's ZLocks while an inner level waits for its restart guard. Calls
/// yield_outer_leases() if an unseen one is lost. Returns when to call this again.
[[nodiscard]] Clock::time_point maintain_outer_leases(const OwnerId& owner);

}  // namespace memcachedlock::detail
