// Applies rules/item_lifetime.hpp to a lock's configuration.
#pragma once

#include <chrono>
#include <string_view>

#include "../rules/item_lifetime.hpp"
#include "lock_spec.hpp"

namespace memcachedlock::detail {

/// Returns the TTL of a lock's memcached item when there is one holder and no waiter. This is
/// normally the lease duration. For a provisional lease, it is the full `timeout`, so that a
/// stalled holder still finds its entry and can renew it.
std::chrono::milliseconds min_item_ttl(const LockSpec& spec, std::chrono::milliseconds lease);

/// Returns the lifetime for a record whose only entry is starting a lease. The item lives longer if
/// the lock can have several holders or was recently contended, so that other clients need not
/// extend its expiry.
Lifetime record_lifetime_for_new_lease(std::string_view acquisition_id, const LockRequest& request);

}  // namespace memcachedlock::detail
