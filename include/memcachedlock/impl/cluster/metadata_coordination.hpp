// The coordination of the default mode, which keeps metadata on each server.
#pragma once

#include <atomic>
#include <memory>

#include "coordination.hpp"

namespace memcachedlock::detail {

/// Decides whether a server may grant a lock. admit() throws unless this client and the server
/// agree on the server lists.
///
/// Each server stores the server list in its metadata. A client writes its lock entry to the server
/// that its own list assigns to the key, and reads the metadata in the same round trip. The lock
/// counts as acquired only if it is held on every server to which the lists in the metadata assign
/// the key. The entry is written before the metadata is read, so if the read shows no server list
/// change, the lease began before that change reached the server. PROTOCOL.md, "Rules of the server
/// list", explains why that is sufficient.
class MetadataCoordination final : public Coordination {
 public:
  /// Keeps references to its arguments.
  MetadataCoordination(const ClientOptions& options, MembershipTracker& membership_tracker)
      : options_(options), membership_tracker_(membership_tracker) {}

  void check_lock_options(const LockOptions& /*options*/) const override {}
  RestartGuard effective_guard(RestartGuard guard) const override { return guard; }
  Admission prepare(Server& server, const Key& key, std::chrono::milliseconds lease,
                    RestartGuard guard) override;
  Admission admit(Server& server, const Key& key, const Snapshot& snapshot,
                  std::chrono::milliseconds lease, RestartGuard guard) override;
  bool is_metadata_current(Server& server, const std::optional<VersionedMetadata>& stored_metadata,
                           std::uint64_t incarnation,
                           std::chrono::milliseconds lease) const override;
  bool allows_renewal(Server& server, const std::optional<VersionedMetadata>& stored_metadata,
                      std::chrono::milliseconds lease, const Key& key) override;
  void check(Server& server, const std::optional<VersionedMetadata>& stored_metadata,
             const Key& key) override;
  bool check_for_list_change(const Server& unresponsive, const Key& key) override;
  Placement placement(Server& server, const ServerMetadata* metadata, const Key& key) override;

 private:
  /// Creates or corrects the server metadata as needed, and returns it once its server list has
  /// been checked against the other servers and this client, and its longest lease is at least
  /// `lease`.
  std::shared_ptr<const ServerMetadata> reconcile_metadata(Server& server, const Key& key,
                                                           const Snapshot& snapshot,
                                                           std::chrono::milliseconds lease);
  /// Records the server metadata in `latest_snapshot` in the server's RestartTracker. If it reveals
  /// a restart or flush, returns how long the erased leases may still run.
  std::optional<std::chrono::milliseconds> update_restart_tracker(Server& server, const Key& key,
                                                                  const Snapshot& latest_snapshot,
                                                                  std::chrono::milliseconds lease);
  void report_restart(Server& server, const Key& key,
                      std::chrono::milliseconds lost_lease_duration);
  Admission apply_restart_guard(Server& server, const Key& key, std::chrono::milliseconds lease,
                                RestartGuard guard);

  const ClientOptions& options_;
  MembershipTracker& membership_tracker_;
  std::atomic<Clock::time_point> last_list_change_check_at_{Clock::time_point::min()};
};

}  // namespace memcachedlock::detail
