// Initializes a server that is new, or was restarted or flushed, by creating its metadata item. A
// server grants locks only once that metadata is confirmed, which means that its server list was
// checked against the other servers.
#pragma once

#include <chrono>

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Creates or confirms the metadata of the server `target`, using the server lists that the other
/// servers store. If all of them respond and none stores a list, all are initialized with the
/// client's current list. Another client may interfere, so the caller must read the metadata
/// afterward and retry if it is still unconfirmed.
///
/// Throws Unavailable if a required server does not respond. May also throw ServersDiffer or
/// ServerError.
void bootstrap_metadata(MembershipTracker& membership_tracker, Server& target, const Key& key,
                        std::chrono::milliseconds lease);

}  // namespace memcachedlock::detail
