// How long the item of a lock must live.
#pragma once

#include <chrono>
#include <string_view>

#include "lock_spec.hpp"

namespace memcachedlock::detail {

/// How long a waiter that was granted the lock may take to confirm it.
constexpr std::chrono::milliseconds confirmation_grace{2'000};

/// Whether the usual pauses of waiters, of up to a second, would add much to a lease.
constexpr bool is_short_lease(std::chrono::milliseconds lease) {
  return lease < std::chrono::seconds(3);
}

/// Returns how long an item lives whose holder is alone. The item of a hidden lease outlasts a
/// stall, so that its holder can resume the lease (PROTOCOL.md, "Rules of growing leases").
std::chrono::milliseconds min_lifetime(const LockSpec& spec, std::chrono::milliseconds lease);
/// Returns how long an item lives that has a queue. It must outlive the lease, so that a waiter can
/// remove the holder when its lease has run out.
std::chrono::milliseconds max_lifetime(std::chrono::milliseconds lease);

/// Returns the lifetime of a record that is rewritten without a new lease. The item's expiry stays.
Lifetime unchanged_lifetime(const Record& record);
/// Returns max_lifetime() for the longest lease in the record.
Lifetime longest_lifetime(const Record& record);

/// Returns the lifetime of a record in which this entry is alone and begins a lease. The item lives
/// longer if others may share the lock, or have lately wanted it. Then they need not extend its
/// expiry.
Lifetime lease_lifetime(std::string_view acquisition_id, const LockRequest& request);

}  // namespace memcachedlock::detail
