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
  std::optional<VersionedMetadata> versioned = {};
  std::string error = {};        ///< Why the metadata is unusable, if it is.
  bool is_unresponsive = false;  ///< Whether `error` means that the server did not respond.
  bool gone = false;             ///< Declared permanently down by the caller, so never read.

  /// Returns null if the server has no metadata, or if it cannot be parsed.
  [[nodiscard]] const ServerMetadata* metadata() const {
    return versioned ? versioned->parsed.get() : nullptr;
  }
  /// Returns whether the metadata contains only `list`, with no server list change in progress.
  [[nodiscard]] bool has_only(const Routing& list) const {
    return metadata() != nullptr && !metadata()->next && metadata()->list.text == list.text();
  }
  void read();
  /// Replaces the metadata that was read, or adds it if there was none. If another client has
  /// written in the meantime, writes nothing and updates this view with that client's metadata.
  void write(const MetadataFactory& make);
};

/// Reads the metadata of all servers that are not `gone`, in parallel so that timeouts do not add
/// up.
void read_in_parallel(std::span<ServerView> servers);
/// Returns whether both views have the same metadata id, which means that their addresses point to
/// the same server.
bool is_same_server(const ServerView& one, const ServerView& other);
/// Returns whether the list contains the server under this exact address.
bool has_server(const Routing& list, const Server& server);

/// All servers that are reachable from a set of server lists, directly or through the lists in
/// their metadata. Each address occurs once.
class ClusterView {
 public:
  /// Reads the metadata of all servers in `roots`, and then of the servers that this metadata
  /// lists. Servers in `gone` are not read.
  ClusterView(MembershipTracker& membership_tracker, const std::vector<const Routing*>& roots,
              const std::vector<ServerAddress>& gone = {});

  [[nodiscard]] std::vector<ServerView>& all() noexcept { return all_; }
  [[nodiscard]] const std::vector<ServerView>& all() const noexcept { return all_; }
  /// Returns `list` as the given server should store it, with the entry that points to that server
  /// marked as `self`.
  [[nodiscard]] StoredServerList with_self(const Routing& list, const ServerView& view) const;

 private:
  void add(const Routing& list, const std::vector<ServerAddress>& gone);

  std::vector<ServerView> all_;
};

}  // namespace memcachedlock::detail
