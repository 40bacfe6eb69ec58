// The steps of a server list change that write to the servers.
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

/// Throws Cancelled if a stop was requested. The servers are left in a safe state, from which a
/// later run can resume.
void throw_if_stopped(const std::stop_token& stop);

/// Performs the writes of a server list change. A write succeeds only if the server's metadata is
/// unchanged since it was read. Otherwise the step returns false, and the caller must read all
/// servers again. PROTOCOL.md, "Changing the server list", describes the steps.
class MoveSteps {
 public:
  /// `cluster_view` and `to` must outlive this object.
  MoveSteps(ClusterView& cluster_view, const MoveState& state, const Routing& to,
            std::stop_token stop);

  /// Writes both lists to all of their servers.
  bool begin();
  /// Returns whether all servers still store what begin() wrote, and none was restarted or flushed
  /// since. Throws Unavailable.
  bool is_begun();
  /// Writes the new list alone to all servers of both lists.
  bool finish();
  /// Reverts a change from `to` to another list. This is safe only while no lock is held under the
  /// other list alone.
  bool revert();
  /// Returns the longest lease that any server of the two lists has recorded.
  [[nodiscard]] std::chrono::milliseconds longest_lease() const noexcept { return longest_lease_; }

 private:
  [[nodiscard]] std::vector<ServerView*> in_write_order(const Routing* old) const;
  [[nodiscard]] std::uint64_t floor_above(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool raise_fencing_epochs(const std::vector<ServerView*>& views,
                                          std::uint64_t fencing_epoch) const;
  void share_highest_fencing_epoch(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool write_both_lists(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool has_needless_guard(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool has_both_lists(const ServerView& view) const;
  void write_new_list(ServerView& view, std::uint64_t min_fencing_epoch) const;
  [[nodiscard]] ServerMetadata metadata_of(const ServerView& view, const ClockReading& reading,
                                           std::int64_t created_at) const;

  ClusterView& cluster_view_;
  const Routing* const from_;
  const Routing& to_;
  const std::stop_token stop_;
  // ServerMetadata::floor for this change. Before begin(), the highest fencing epoch or floor on
  // any server.
  std::uint64_t floor_;
  std::chrono::milliseconds longest_lease_;
  // The metadata id of each server at the end of begin().
  std::map<const Server*, std::uint64_t> ids_after_begin_;
};

/// Writes `to` as the initial list, for the case that no server has a confirmed one. Throws
/// Unavailable if another client writes concurrently.
void write_initial_list(ClusterView& cluster_view, const Routing& to, const ClientOptions& options);

}  // namespace memcachedlock::detail
