// Reads the server lists that the other servers have, and records the longest lease at all of them.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <vector>

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Returns the servers of `membership` except `but`. Those that are not avoided come first, and
/// among them those of the new list.
std::vector<Server*> other_servers(const Membership& membership, const Server* but);

/// What a server keeps of itself, or why it could not be read.
struct PeerResponse {
  Server* from = nullptr;
  std::optional<VersionedMetadata> metadata = {};
  std::string error = {};  ///< why there is no answer
};
/// Reads the items of all these servers in parallel. A server that is slow to fail is avoided for 5
/// s.
std::vector<PeerResponse> send_to_all(const std::vector<Server*>& servers, const Key& key);

/// Calls MembershipTracker::learn(). If the lists differ, first checks at the servers that the
/// client has used whether a move explains the item.
void learn_with_peers(MembershipTracker& membership_tracker, Server& at,
                      const VersionedMetadata& versioned, const Key& key);
/// Asks the other servers whether the lists have changed, because the server `unresponsive` did not
/// answer. Returns whether they have. Throws ServersDiffer.
bool detect_list_change(MembershipTracker& membership_tracker, const Server& unresponsive,
                        const Key& key);

/// Raises ServerMetadata::max_lease to `lease` at all servers of the lists. Any of them may be its
/// source later, when another server's item is made anew or the list is moved. The server `here`
/// comes last, so its item shows that all servers know the lease.
///
/// Throws Unavailable if `here` does not answer and, if `must`, if another one does not.
void raise_longest_lease(MembershipTracker& membership_tracker, Server& here, const Key& key,
                         std::chrono::milliseconds lease, bool must);

}  // namespace memcachedlock::detail
