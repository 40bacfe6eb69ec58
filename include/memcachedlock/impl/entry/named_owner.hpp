// Completes an acquire whose owner is shared by several processes (OwnerId::named()).
#pragma once

#include <optional>

#include "home_servers.hpp"
#include "pending_entry.hpp"

namespace memcachedlock::detail {

/// Stores a fencing token that all processes of the owner use, and removes any entries that only
/// reserved the lock for this owner. Returns the response to the one request that it sent, or
/// nothing once no request is needed.
[[nodiscard]] std::optional<Response> finish_named_owner_acquire(PendingEntry& entry,
                                                                 const HomeServers& home_servers,
                                                                 const Record& record,
                                                                 const Snapshot& snapshot);

}  // namespace memcachedlock::detail
