// The state that all copies of a client share: its options, its servers, and the mapping from keys
// to servers.
//
// The server metadata is an item on each server that stores the server list and the longest lease
// in use. The restart guard delays acquires after a restart or flush until the erased leases would
// have expired.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "../platform/clock.hpp"
#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/servers.hpp"
#include "routing.hpp"

namespace memcachedlock {
class MemcachedClient;
}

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
///
/// Thread safe. No mutex is held during a request.
class Cluster {
 public:
  /// `servers` is a server list, or `OLD>NEW` while the list changes. Throws InvalidServers.
  Cluster(std::string_view servers, ClientOptions options);
  [[nodiscard]] static Cluster& of(const MemcachedClient& client);

  [[nodiscard]] const ClientOptions& options() const noexcept { return options_; }
  /// Returns a name derived from the configured server list. Process-wide tables use it to tell
  /// clients with different lists apart.
  [[nodiscard]] const std::string& name() const noexcept { return name_; }
  [[nodiscard]] std::size_t name_hash() const noexcept { return name_hash_; }
  /// Returns the server that stores the key according to the current list. During a server list
  /// change, the key may also be stored on a server of the new list.
  [[nodiscard]] Server& server_of(const Key& key) const {
    return membership().list->server_of(key);
  }
  /// Returns the server with this address. Throws InvalidServers if it is in none of the lists that
  /// this client has seen.
  [[nodiscard]] Server& server_at(const ServerAddress& address);

  /// Checks whether an entry for `key` may be written to the server now. Sends no request if the
  /// server metadata is known and no recent restart or flush requires a wait. Throws the same
  /// exceptions as admit().
  Admission prepare(Server& server, const Key& key, std::chrono::milliseconds lease,
                    RestartGuard guard);
  /// Decides whether a lease may be granted, based on the server metadata that was read together
  /// with the record of `key`. Creates the metadata if it is missing, and raises its longest lease
  /// if necessary. Throws Unavailable, ServerError or ServersDiffer.
  Admission admit(Server& server, const Key& key, const Snapshot& snapshot,
                  std::chrono::milliseconds lease, RestartGuard guard);
  /// Returns whether this server metadata has already been checked and allows a lease of this
  /// length, so that admit() need not check or correct it. admit() may still send a request to find
  /// out how long to wait after a restart or flush.
  [[nodiscard]] bool is_metadata_current(Server& server,
                                         const std::optional<VersionedMetadata>& stored_metadata,
                                         std::uint64_t incarnation,
                                         std::chrono::milliseconds lease) const;
  /// Returns whether the server metadata that was read with a renewal allows a lease of this
  /// length. If not, the caller must call admit(). Sends no request. Throws ServersDiffer.
  bool allows_renewal(Server& server, const std::optional<VersionedMetadata>& stored_metadata,
                      std::chrono::milliseconds lease, const Key& key);
  /// Throws ServersDiffer or ServerError if the metadata contradicts this client's server lists.
  void check(Server& server, const std::optional<VersionedMetadata>& stored_metadata,
             const Key& key);
  /// Called when the server `unresponsive` fails to respond. Checks on the other servers, at most
  /// once per second, whether the server list has changed, and returns true if so. Throws
  /// ServersDiffer if they store a conflicting list, so that a misconfigured client does not report
  /// an outage. Calls between two checks throw the cached error.
  bool check_for_list_change(const Server& unresponsive, const Key& key);

  /// Returns the object that tracks which server lists this client uses. The three functions below
  /// forward to it.
  [[nodiscard]] MembershipTracker& membership_tracker() noexcept { return membership_tracker_; }
  [[nodiscard]] const Membership& membership() const noexcept {
    return membership_tracker_.membership();
  }
  [[nodiscard]] bool is_old_list_of_last_change(const StoredServerList& list, const Server& server,
                                                const Membership& membership) const {
    return membership_tracker_.is_old_list_of_last_change(list, server, membership);
  }
  void report_list_change(const Server& server) { membership_tracker_.report_list_change(server); }

  /// How many MemcachedClients refer to this object. Locks and background work keep it alive too.
  std::atomic<int> client_object_count{0};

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

  const ClientOptions options_;
  MembershipTracker membership_tracker_;
  const std::string name_;
  const std::size_t name_hash_ = std::hash<std::string>{}(name_);
  std::atomic<Clock::time_point> last_list_change_check_at_{Clock::time_point::min()};
};

}  // namespace memcachedlock::detail
