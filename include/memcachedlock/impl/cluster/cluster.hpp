// The state that all copies of a client share: its options, its servers, and the mapping from keys
// to servers.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <string_view>

#include "../server/server.hpp"
#include "coordination.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/servers.hpp"
#include "routing.hpp"

namespace memcachedlock {
class MemcachedClient;
}

namespace memcachedlock::detail {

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

  [[nodiscard]] Coordination& coordination() const noexcept { return *coordination_; }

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
  const ClientOptions options_;
  MembershipTracker membership_tracker_;
  const std::string name_;
  const std::size_t name_hash_ = std::hash<std::string>{}(name_);
  const std::unique_ptr<Coordination> coordination_;
};

}  // namespace memcachedlock::detail
