// What copies of a client share: its options, its servers, and which of them keeps which key.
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

/// admit() returns only if this client and the server agree on the server lists.
///
/// Each server keeps the server list in an item of its own. A client writes its lock at the server
/// that its own list names, and reads that item in the same request. The lock is acquired only if
/// it is held at all servers that the item requires. As the write comes first, that lease began
/// before any later change of the item. PROTOCOL.md, "Rules of the server list", says why that is
/// enough.
///
/// Thread safe. No mutex is held during a request.
class Cluster {
 public:
  /// `servers` is a server list, or `OLD>NEW` while the list changes. Throws InvalidServers.
  Cluster(std::string_view servers, ClientOptions options);
  [[nodiscard]] static Cluster& of(const MemcachedClient& client);

  [[nodiscard]] const ClientOptions& options() const noexcept { return options_; }
  /// Identifies the server list in tables that all clients of the process share.
  [[nodiscard]] const std::string& name() const noexcept { return name_; }
  [[nodiscard]] std::size_t name_hash() const noexcept { return name_hash_; }
  /// The home server of a key by the current list. While the list changes, a key may need a second
  /// one.
  [[nodiscard]] Server& server_of(const Key& key) const {
    return membership().list->server_of(key);
  }
  /// Throws InvalidServers if no list of this client has the address.
  [[nodiscard]] Server& server_at(const ServerAddress& address);

  /// Checks the server before an entry for `key` is written there. Makes no request if the server's
  /// item is known and the restart guard is open. Throws as admit() does.
  Admission prepare(Server& server, const Key& key, std::chrono::milliseconds lease,
                    RestartGuard guard);
  /// Decides whether a lease may be granted, by the server's item that was read with the record of
  /// `key`. Makes the item if there is none, and raises its longest lease if needed. Throws
  /// Unavailable, ServerError, ServersDiffer.
  Admission admit(Server& server, const Key& key, const Snapshot& snapshot,
                  std::chrono::milliseconds lease, RestartGuard guard);
  /// Whether admit() needs no request, except perhaps for the restart guard.
  [[nodiscard]] bool is_metadata_current(Server& server,
                                         const std::optional<VersionedMetadata>& versioned,
                                         std::uint64_t incarnation,
                                         std::chrono::milliseconds lease) const;
  /// Whether the server's item, as read with a renewal, allows a lease of this length. If not, the
  /// caller must call admit(). Makes no request. Throws ServersDiffer.
  bool allows_renewal(Server& server, const std::optional<VersionedMetadata>& versioned,
                      std::chrono::milliseconds lease, const Key& key);
  /// Throws ServersDiffer or ServerError if the item contradicts the server lists of this client.
  void check(Server& server, const std::optional<VersionedMetadata>& versioned, const Key& key);
  /// Asks the other servers, once a second at most, whether the lists have changed, because the
  /// server `unresponsive` did not answer. Returns whether they have. Throws ServersDiffer, also
  /// between two such questions, so that a wrong list is not taken for an outage.
  bool refresh_membership(const Server& unresponsive, const Key& key);

  /// The server lists that this client uses now. The functions below forward to them.
  [[nodiscard]] MembershipTracker& membership_tracker() noexcept { return membership_tracker_; }
  [[nodiscard]] const Membership& membership() const noexcept {
    return membership_tracker_.membership();
  }
  [[nodiscard]] bool precedes(const StoredServerList& list, const Server& at,
                              const Membership& membership) const {
    return membership_tracker_.precedes(list, at, membership);
  }
  void report_list_change(const Server& at) { membership_tracker_.report_list_change(at); }

  /// How many MemcachedClients refer to this object. Locks and background work keep it alive too.
  std::atomic<int> client_objects{0};

 private:
  /// Returns the server's item, once it is confirmed, has this client's lists, and allows `lease`.
  std::shared_ptr<const ServerMetadata> agree_on_metadata(Server& server, const Key& key,
                                                          const Snapshot& snapshot,
                                                          std::chrono::milliseconds lease);
  /// RestartTracker::observe() for the confirmed item in `versioned`.
  std::optional<std::chrono::milliseconds> observe(Server& server, const Key& key,
                                                   const Snapshot& latest,
                                                   std::chrono::milliseconds lease);
  void report_restart(Server& server, const Key& key, std::chrono::milliseconds guard);
  Admission decide(Server& server, const Key& key, std::chrono::milliseconds lease,
                   RestartGuard guard);

  const ClientOptions options_;
  MembershipTracker membership_tracker_;
  const std::string name_;
  const std::size_t name_hash_ = std::hash<std::string>{}(name_);
  std::atomic<Clock::time_point> refreshed_at_{Clock::time_point::min()};
};

}  // namespace memcachedlock::detail
