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
/// Reads the metadata of all `servers` in parallel. If a server fails slowly, opens its circuit
/// breaker for 5 s.
std::vector<PeerResponse> send_to_all(const std::vector<Server*>& servers, const Key& key);

/// Calls MembershipTracker::learn(). On a mismatch, consults the other servers that the client has
/// used and tries again, because they may show a server list change that explains it.
void learn_with_peers(MembershipTracker& membership_tracker, Server& server,
                      const VersionedMetadata& versioned, const Key& key);
/// Called when the server `unresponsive` fails to respond. Returns whether the other servers show
/// that the server list has changed. Throws ServersDiffer.
bool detect_list_change(MembershipTracker& membership_tracker, const Server& unresponsive,
                        const Key& key);

/// Raises ServerMetadata::max_lease to `lease` on all servers, because a later bootstrap or server
/// list change may take the value from any of them. The server `here` is updated last, so its
/// metadata proves that the others have been updated.
///
/// Throws Unavailable if `here` does not respond. A failure of another server throws only if the
/// last argument is true.
void raise_longest_lease(MembershipTracker& membership_tracker, Server& here, const Key& key,
                         std::chrono::milliseconds lease, bool require_all);

}  // namespace memcachedlock::detail
