// Completes an acquire whose owner is shared by several processes (OwnerId::named()).
#pragma once

#include <optional>

#include "held_entry.hpp"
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

/// During a server list change, stores a named owner's token from the key's new server at its old
/// one too, where later members look for it if the change is reverted. Returns false if the entry
/// there is gone, or if another member has just stored a different token. If the request fails,
/// releases `second` and throws Unavailable or ServerError.
[[nodiscard]] bool copy_token_to_first_server(Granted& first, Granted& second);

}  // namespace memcachedlock::detail
