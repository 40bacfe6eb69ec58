// The first contact with a server that has no confirmed item, because it is new or has lost its
// memory.
#pragma once

#include <chrono>

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Makes or confirms the item of the server `here`, with the lists that the other servers have. If
/// all of them answer and none has a list, all get the client's current list. Another client may
/// interfere. So the caller reads the item again, and calls this again if it is not confirmed.
///
/// Throws Unavailable if a server is needed that does not answer, ServersDiffer, ServerError.
void bootstrap_metadata(MembershipTracker& membership_tracker, Server& here, const Key& key,
                        std::chrono::milliseconds lease);

}  // namespace memcachedlock::detail
