// A snapshot of the server metadata (wire/server_metadata.hpp) of all servers in a set of server
// lists.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <vector>

#include "../cluster/membership_tracker.hpp"
#include "../cluster/routing.hpp"
#include "../server/metadata_store.hpp"
#include "../server/server.hpp"
#include "../wire/server_metadata.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// A server at one address, with its metadata as last read or written.
struct ServerView {
  Server* server = nullptr;
  std::optional<VersionedMetadata> versioned_metadata = {};
  std::string error = {};        ///< Why the metadata is unusable, if it is.
  bool is_unresponsive = false;  ///< Whether `error` means that the server did not respond.
  /// The operator has declared the server permanently down, so its metadata is never read.
  bool is_declared_gone = false;

  /// Returns null if the server has no metadata, or if it cannot be parsed.
  [[nodiscard]] const ServerMetadata* metadata() const {
    return versioned_metadata ? versioned_metadata->parsed.get() : nullptr;
  }
  /// Returns whether the server's metadata contains only `list`, with no server list change in
  /// progress.
  [[nodiscard]] bool stores_only_list(const Routing& list) const {
    return metadata() != nullptr && !metadata()->next && metadata()->list.text == list.text();
  }
  void read();
  /// Replaces the metadata that was read, or adds it if there was none. If another client has
  /// written in the meantime, writes nothing and updates this view with that client's metadata.
  void write(const MetadataFactory& make_metadata);
};

/// Reads the metadata of all servers except those declared permanently down. The reads run in
/// parallel, so that their timeouts do not add up.
void read_metadata_in_parallel(std::span<ServerView> servers);
/// Returns whether both views have the same metadata id, which means that their addresses point to
/// the same server.
bool is_same_server(const ServerView& one, const ServerView& other);
/// Returns whether the list contains the server under this exact address.
bool has_server(const Routing& list, const Server& server);

/// The servers in some initial server lists, plus every server that their metadata lists,
/// recursively. Each address occurs once.
class ClusterView {
 public:
  /// Reads the metadata of all servers in `initial_lists`, and then of the servers that this
  /// metadata lists. Servers in `gone_servers` are not read.
  ClusterView(MembershipTracker& membership_tracker,
              const std::vector<const Routing*>& initial_lists,
              const std::vector<ServerAddress>& gone_servers = {});

  [[nodiscard]] std::vector<ServerView>& server_views() noexcept { return server_views_; }
  [[nodiscard]] const std::vector<ServerView>& server_views() const noexcept {
    return server_views_;
  }
  /// Returns `list` as the server of `view` should store it, with `self` set to that server's name
  /// in the list. The name may be an alias of the address in `view`, and is empty if the server is
  /// not in the list.
  [[nodiscard]] StoredServerList list_with_self_marked(const Routing& list,
                                                       const ServerView& view) const;

 private:
  void add_servers_of(const Routing& list, const std::vector<ServerAddress>& gone_servers);

  std::vector<ServerView> server_views_;
};

}  // namespace memcachedlock::detail
