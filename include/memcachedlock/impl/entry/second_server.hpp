// Sends an acquire on to the key's other server during a server list change (PROTOCOL.md, "Rules of
// server list changes").
#pragma once

#include "attempt_result.hpp"
#include "home_servers.hpp"
#include "pending_entry.hpp"

namespace memcachedlock::detail {

/// While the server list changes, a key is locked at two servers. If both turn out to be the same
/// memcached instance, removes our second entry and returns true, because the acquire would
/// otherwise wait for its own first entry.
bool withdraw_if_same_server(PendingEntry& entry, const HomeServers& home_servers,
                             const Record& record, const Snapshot& snapshot);

/// Decides whether a lock that was granted here must also be acquired at another server. During a
/// server list change, a key is locked at both its old and its new server, so that clients exclude
/// each other whichever list they use.
[[nodiscard]] AttemptResult check_if_other_server_needed(const HomeServers& home_servers,
                                                         Granted&& granted,
                                                         const Admission& admission,
                                                         const Placement& placement);

}  // namespace memcachedlock::detail
