// The steps of a move that write to servers.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <stop_token>
#include <vector>

#include "../cluster/routing.hpp"
#include "cluster_view.hpp"
#include "memcachedlock/client_options.hpp"
#include "move_state.hpp"

namespace memcachedlock::detail {

/// Throws Cancelled if the move is to stop. What it leaves is safe, and another move can continue
/// it.
void throw_if_stopped(const std::stop_token& stop);

/// A server is written to only if it still has the item that was read. Otherwise the step ends with
/// false, and the caller reads all servers again. PROTOCOL.md describes the steps.
class MoveSteps {
 public:
  /// `cluster_view` and `to` must outlive this object.
  MoveSteps(ClusterView& cluster_view, const MoveState& state, const Routing& to,
            std::stop_token stop);

  /// Writes both lists to all of their servers.
  bool begin();
  /// Whether all servers still have what begin() wrote, and have kept their memory. Throws
  /// Unavailable.
  bool is_begun();
  /// Writes the new list alone to all servers of both lists.
  bool finish();
  /// Undoes a move that leads from the new list to another one, before any lock is held by the
  /// other list alone.
  bool revert();
  /// The longest lease that a server of the lists knows of.
  [[nodiscard]] std::chrono::milliseconds longest_lease() const noexcept { return longest_lease_; }

 private:
  [[nodiscard]] std::vector<ServerView*> in_order(const Routing* old) const;
  [[nodiscard]] std::uint64_t floor_above(const std::vector<ServerView*>& all) const;
  [[nodiscard]] bool raise_fencing_epochs(const std::vector<ServerView*>& all,
                                          std::uint64_t fencing_epoch) const;
  void share_highest_fencing_epoch(const std::vector<ServerView*>& all) const;
  [[nodiscard]] bool write_both(const std::vector<ServerView*>& all) const;
  [[nodiscard]] bool has_needless_guard(const std::vector<ServerView*>& all) const;
  [[nodiscard]] bool has_both(const ServerView& one) const;
  void write_new(ServerView& one, std::uint64_t least_fencing_epoch) const;
  [[nodiscard]] ServerMetadata metadata_of(const ServerView& one, const ClockReading& reading,
                                           std::int64_t created_at) const;

  ClusterView& cluster_view_;
  const Routing* const from_;
  const Routing& to_;
  const std::stop_token stop_;
  std::uint64_t floor_;  // ServerMetadata::floor of this move; before begin(), the highest number
  std::chrono::milliseconds longest_lease_;
  std::map<const Server*, std::uint64_t> begun_;  // the ids of the items that begin() left
};

/// Makes the new list the first one, if no server has a confirmed list. Throws Unavailable if
/// another client writes meanwhile.
void write_initial_list(ClusterView& cluster_view, const Routing& to, const ClientOptions& options);

}  // namespace memcachedlock::detail
