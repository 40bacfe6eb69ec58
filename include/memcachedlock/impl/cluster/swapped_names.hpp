// Mends the items of servers that a client with stale DNS has called by each other's names.
#pragma once

#include "current_lists.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Takes the next step after `error`, and returns true if the items have this client's names now.
///
/// No client can tell whose DNS is right. So this one makes the items unconfirmed, and they grant
/// nothing. A client that agrees with them confirms them again by its next request. If none has
/// done so for the longest lease, no lock is held by the old names, and they are replaced.
[[nodiscard]] bool settle_names(CurrentLists& lists, const ServersDiffer& error, const Key& key);

}  // namespace memcachedlock::detail
