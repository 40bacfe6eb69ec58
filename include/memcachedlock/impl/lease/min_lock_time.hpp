// Keeps released keys locked until LockOptions::at_least has elapsed.
//
// exit() waits up to a minute for a reservation that is being retried, or only a second if the
// server refuses connections.
#pragma once

#include <span>

#include "single_lease.hpp"

namespace memcachedlock::detail {

/// Reserves the keys for the remainder of LockOptions::at_least, plus up to one second to allow for
/// a slow response. The Reservation removes each entry on time, so the extra second delays other
/// clients only if this process exits first.
void reserve_for_min_lock_time(std::span<ReleaseCall> calls) noexcept;

/// If the request that reserves a key for its minimum lock time got no response, retries it in the
/// background until the key's lease expires.
void retry_failed_reservations(std::span<const ReleaseCall> calls) noexcept;

}  // namespace memcachedlock::detail
