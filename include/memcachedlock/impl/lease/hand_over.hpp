// Hands a lock to the next thread of the process, without freeing it in between.
#pragma once

#include "../entry/held_entry.hpp"
#include "../spec/renewal_policy.hpp"
#include "../waiting/handoff.hpp"

namespace memcachedlock::detail {

/// Hands the lock to the first thread in the local queue, which reuses our entry or gets its own.
/// Returns false if there is no thread that can take it, or if other processes have waited for
/// long. Throws Unavailable, ServerError.
bool hand_over(HeldEntry& own, const RenewalPolicy& policy, const Cohort& cohort)
    MCL_REQUIRES(own.mutex);

}  // namespace memcachedlock::detail
