// Checks that an address always points to one and the same server, and repairs server metadata that
// was written under swapped host names.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Throws ServersDiffer if the host name now points to a different server that other clients
/// already use. Only one call throws for each such change. This client then switches to that
/// server. The DNS lookup runs in the background (see name_watch.hpp).
void check_hostname(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// Throws ServersDiffer if the host name resolves to several different servers, which it detects by
/// reading the server metadata at each address.
void check_addresses(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// Throws ServerReplaced if the IP addresses at which this client has reached the host name so far
/// now lead to different running servers.
void check_former_addresses(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// Throws ServersDiffer if several servers share the address, as they do behind a load balancer, or
/// if the address is the configuration endpoint of a managed cluster. The check opens several
/// connections, so callers run it only when they initialize a server, before they allow it to grant
/// locks.
void check_not_load_balanced(MembershipTracker& membership_tracker, Server& server, const Key& key);
/// Two entries of a server list that lead to the same server.
struct SecondName {
  std::string first_name;
  Server* server;
};
/// Looks for two names of one server. The client must have contacted all `servers`. Sends requests
/// only to those that report the same start time and process id as another, as containers can.
[[nodiscard]] std::optional<SecondName> find_second_name(const std::vector<Server*>& servers);
/// Throws ServersDiffer to report that `metadata` has reappeared after newer metadata had replaced
/// it, which means that two servers respond under one name.
[[noreturn]] void throw_metadata_reappeared(MembershipTracker& membership_tracker, Server& server,
                                            const ServerMetadata& metadata, const Key& key);

/// Repairs the server metadata after a client with stale DNS entries has stored the servers under
/// each other's names. `error` is the mismatch that this client has detected. The repair takes
/// several calls, and the function returns true once it has stored this client's names.
///
/// No client can tell whose DNS is right, so this client marks the metadata as unconfirmed, which
/// stops the servers from granting locks. A client that agrees with the stored names confirms the
/// metadata again on its next request. If no client does so for the longest lease, no lock can
/// still be held under the old names, and it is safe to replace them.
[[nodiscard]] bool repair_swapped_names(MembershipTracker& membership_tracker,
                                        const ServersDiffer& error, const Key& key);

}  // namespace memcachedlock::detail
