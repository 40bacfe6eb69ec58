// Determines the progress of a server list change.
#pragma once

#include <chrono>
#include <cstdint>
#include <vector>

#include "../cluster/membership_tracker.hpp"
#include "../cluster/routing.hpp"
#include "cluster_view.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// The progress of a server list change, derived from the metadata of all servers.
struct MoveState {
  /// The step that the coordinator (the process that runs the change) must run next.
  enum class Step {
    initial_list,  ///< No server has a confirmed list, so the new list is the initial one.
    begin,         ///< Some server still uses the old list, or both lists.
    finish,        ///< Some server uses only the new list, and none uses only the old one.
    revert,        ///< A change away from the new list has begun, but no server has completed it.
    nothing        ///< All servers use only the new list.
  };
  Step next = Step::nothing;
  /// The old list, or null if there is none.
  const Routing* old_list = nullptr;
  /// The highest fencing epoch (the high-order part of a fencing token) on any server, including
  /// ServerMetadata::floor, the minimum epoch for keys that move.
  std::uint64_t highest_fencing_epoch = 0;
  /// The longest lease that any server has recorded.
  std::chrono::milliseconds longest_lease{1};
  /// Whether a server of the new list was restarted or flushed after a change began.
  bool was_restarted_or_flushed = false;
};

/// Returns the progress of the change to the list `new_list`, without modifying any server
/// metadata. Throws one ServerError that lists all problems found, or Unavailable if the only
/// problem is that some servers do not respond.
MoveState determine_move_state(MembershipTracker& membership_tracker,
                               const ClusterView& cluster_view, const Routing& new_list,
                               const std::vector<ServerAddress>& gone_servers);

}  // namespace memcachedlock::detail
