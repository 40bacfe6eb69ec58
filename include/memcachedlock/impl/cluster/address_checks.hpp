// Checks that an address leads to one server, and always to the same one. Mends swapped names.
#pragma once

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Throws ServersDiffer once if the host name now leads to another server that other clients use
/// already. This client then follows the name. The look-up runs in the background: see
/// name_watch.hpp.
void check_hostname(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// Throws ServersDiffer if the addresses of the host name lead to several servers. Reads the
/// server's item at each of them.
void check_addresses(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// The same for the addresses at which this client has reached the server.
void check_former_addresses(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// Throws ServersDiffer if several servers take turns behind the address, as with a load balancer.
/// Also throws it for the configuration address of a managed cluster. Opens several connections, so
/// it is called once for each start of a server, before the server's item is confirmed.
void check_not_load_balanced(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// Throws ServersDiffer, because the server has shown the `metadata` of an earlier epoch again.
[[noreturn]] void raise_earlier_generation(MembershipTracker& membership_tracker, Server& server,
                                           const ServerMetadata& metadata, const Key& key);

/// Mends the items of servers that a client with stale DNS has called by each other's names.
/// Takes the next step after `error`, and returns true if the items have this client's names now.
///
/// No client can tell whose DNS is right. So this one makes the items unconfirmed, and they grant
/// nothing. A client that agrees with them confirms them again by its next request. If none has
/// done so for the longest lease, no lock is held by the old names, and they are replaced.
[[nodiscard]] bool repair_swapped_names(MembershipTracker& membership_tracker,
                                        const ServersDiffer& error, const Key& key);

}  // namespace memcachedlock::detail
