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
  /// The step that the coordinator must run next.
  enum class Next {
    first_list,  ///< No server has a confirmed list, so the new list is the initial one.
    begin,       ///< Some server still uses the old list, or both lists.
    finish,      ///< Some server uses only the new list, and none uses only the old one.
    revert,      ///< A change away from the new list has begun, but no server has completed it.
    nothing      ///< All servers use only the new list.
  };
  Next next = Next::nothing;
  /// The old list, or null if there is none.
  const Routing* from = nullptr;
  /// The highest fencing epoch or floor on any server.
  std::uint64_t highest_fencing_epoch = 0;
  /// The longest lease that any server has recorded.
  std::chrono::milliseconds longest_lease{1};
  /// Whether a server of the new list was restarted or flushed after a change began.
  bool has_lost_memory = false;
};

/// Returns the progress of the change to the list `to`, without modifying any server metadata.
/// Throws one ServerError that lists all problems found, or Unavailable if the only problem is that
/// some servers do not respond.
MoveState inspect_move(MembershipTracker& membership_tracker, const ClusterView& cluster_view,
                       const Routing& to, const std::vector<ServerAddress>& gone);

}  // namespace memcachedlock::detail
