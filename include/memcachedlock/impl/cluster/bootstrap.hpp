// Initializes a server that has no confirmed metadata, because it is new or was restarted or
// flushed.
#pragma once

#include <chrono>

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Creates or confirms the metadata of the server `here`, using the server lists that the other
/// servers store. If all of them respond and none stores a list, all are initialized with the
/// client's current list. Another client may interfere, so the caller must read the metadata
/// afterward and retry if it is still unconfirmed.
///
/// Throws Unavailable if a required server does not respond. May also throw ServersDiffer or
/// ServerError.
void bootstrap_metadata(MembershipTracker& membership_tracker, Server& here, const Key& key,
                        std::chrono::milliseconds lease);

}  // namespace memcachedlock::detail
