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
/// servers again. PROTOCOL.md, "Rules of server list changes", describes the steps.
class MoveSteps {
 public:
  /// `cluster_view` and `new_list` must outlive this object.
  MoveSteps(ClusterView& cluster_view, const MoveState& state, const Routing& new_list,
            std::stop_token stop);

  /// Writes the old and the new list together to every server that is in either list.
  bool begin();
  /// Returns whether all servers still store what begin() wrote, and none was restarted or flushed
  /// since. Throws Unavailable.
  bool are_both_lists_intact();
  /// Writes the new list alone to all servers of both lists.
  bool finish();
  /// Undoes an unfinished change that leads away from `new_list`, so that all servers store only
  /// `new_list` again. This is safe only while every held lock is also held on the server that
  /// `new_list` assigns it to.
  bool revert();
  /// Returns the longest lease that any server of the two lists has recorded.
  [[nodiscard]] std::chrono::milliseconds longest_lease() const noexcept { return longest_lease_; }

 private:
  [[nodiscard]] std::vector<ServerView*> servers_in_write_order(
      const Routing* list_to_write_first) const;
  [[nodiscard]] std::uint64_t compute_fencing_floor(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool raise_fencing_epochs(const std::vector<ServerView*>& views,
                                          std::uint64_t fencing_epoch) const;
  void share_highest_fencing_epoch(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool write_both_lists(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool added_server_has_restart_guard(const std::vector<ServerView*>& views) const;
  [[nodiscard]] bool has_both_lists(const ServerView& view) const;
  void write_new_list(ServerView& view, std::uint64_t min_fencing_epoch) const;
  [[nodiscard]] ServerMetadata existing_or_new_metadata(const ServerView& view,
                                                        const ClockReading& reading,
                                                        std::int64_t created_at) const;

  ClusterView& cluster_view_;
  const Routing* const old_list_;
  const Routing& new_list_;
  const std::stop_token stop_;
  // The minimum fencing epoch for keys that move in this change (ServerMetadata::floor). Until
  // begin() chooses it, this is the highest fencing epoch or floor that any server stores.
  std::uint64_t fencing_floor_;
  std::chrono::milliseconds longest_lease_;
  // The metadata id of each server at the end of begin().
  std::map<const Server*, std::uint64_t> metadata_ids_after_begin_;
};

/// Writes `new_list` as the initial list, for the case that no server has a confirmed one. Throws
/// Unavailable if another client writes concurrently.
void write_initial_list(ClusterView& cluster_view, const Routing& new_list,
                        const ClientOptions& options);

}  // namespace memcachedlock::detail
