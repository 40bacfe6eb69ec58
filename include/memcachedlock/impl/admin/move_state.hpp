// How far a move to another server list has come.
#pragma once

#include <chrono>
#include <cstdint>
#include <vector>

#include "../cluster/membership_tracker.hpp"
#include "../cluster/routing.hpp"
#include "cluster_view.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// The state of a move, as the items of all servers show it.
struct MoveState {
  /// The next step of the move.
  enum class Next {
    first_list,  ///< no server has a confirmed list, so the new one becomes the first
    begin,       ///< the old list, or both, are in force somewhere
    finish,      ///< the new list alone is in force somewhere, and the old one nowhere
    revert,      ///< a move from the new list to another has begun, and has ended nowhere
    nothing      ///< the new list is in force everywhere
  };
  Next next = Next::nothing;
  const Routing* from = nullptr;            ///< the list that is moved from, if there is one
  std::uint64_t highest_fencing_epoch = 0;  ///< the highest epoch of fencing tokens at any server
  std::chrono::milliseconds longest_lease{1};  ///< the longest that any server knows of
  /// Whether a server of the new list has lost its memory since a move began.
  bool has_lost_memory = false;
};

/// Returns the state of the move to `to`. Changes no server item. Throws ServerError with all
/// problems of the servers at once. If the only problem is that some do not answer, throws
/// Unavailable.
MoveState inspect_move(MembershipTracker& membership_tracker, const ClusterView& cluster_view,
                       const Routing& to, const std::vector<ServerAddress>& gone);

}  // namespace memcachedlock::detail
