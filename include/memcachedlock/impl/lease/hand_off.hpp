// Hands a lock off to the next waiting thread of this process without releasing it in between.
//
// A lock is stored in memcached as a *record* with one *entry* per holder or waiter. Threads of one
// process wait in a *local queue*. A *cohort* is a series of consecutive handoffs among them.
#pragma once

#include "../entry/held_entry.hpp"
#include "../spec/renewal_policy.hpp"
#include "../waiting/handoff_data.hpp"

namespace memcachedlock::detail {

/// Hands the lock off to the first thread of this process that is waiting for it. That thread
/// either takes over the current holder's entry (`held_entry`) or gets a new one. Returns false if
/// no thread can take the lock, or if it is time to let the waiters of other processes have it.
/// Throws Unavailable, ServerError.
bool hand_off(HeldEntry& held_entry, const RenewalPolicy& policy, const Cohort& cohort)
    MCL_REQUIRES(held_entry.mutex);

}  // namespace memcachedlock::detail
