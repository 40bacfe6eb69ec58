// Operations on the other servers of a list: reading their metadata, and recording the longest
// lease on all of them.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <vector>

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Returns the servers of `membership`, except the given one. Responsive servers come before those
/// whose circuit breaker marks them as unresponsive, and within each group the servers of the new
/// list come first.
std::vector<Server*> other_servers(const Membership& membership, const Server* excluded);

/// A server's metadata, or the reason why it could not be read.
struct PeerResponse {
  Server* from = nullptr;
  std::optional<VersionedMetadata> metadata = {};
  std::string error = {};  ///< Empty if the read succeeded.
};
/// Reads the metadata of all `servers` in parallel. If a read takes long to fail, as with a
/// timeout, opens that server's circuit breaker.
std::vector<PeerResponse> read_all_metadata(const std::vector<Server*>& servers, const Key& key);

/// Updates the client's server lists from the metadata of `server`. If that metadata conflicts with
/// the client's lists, the client may have missed a server list change. The function then looks for
/// one on the other servers that the client has used, and compares the lists again.
void update_lists_consulting_peers(MembershipTracker& membership_tracker, Server& server,
                                   const VersionedMetadata& stored_metadata, const Key& key);
/// Called when the server `unresponsive` fails to respond. Returns whether the other servers show
/// that the server list has changed. Throws ServersDiffer.
bool detect_list_change(MembershipTracker& membership_tracker, const Server& unresponsive,
                        const Key& key);

/// Raises ServerMetadata::max_lease to `lease` on all servers, because the initialization of a
/// restarted server, or a server list change, may take the value from any of them. `target` is
/// updated last, so a client that sees the value there knows that the others have it too.
///
/// Throws Unavailable if `target` does not respond. A failure of another server throws only if
/// `require_all_servers` is true.
void raise_longest_lease(MembershipTracker& membership_tracker, Server& target, const Key& key,
                         std::chrono::milliseconds lease, bool require_all_servers);

}  // namespace memcachedlock::detail
