// The servers of some server lists, each with its server item (wire/server_metadata.hpp).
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

/// A server under one address, with its item when that was last read or written.
struct ServerView {
  Server* server = nullptr;
  std::optional<VersionedMetadata> versioned = {};
  std::string error = {};        ///< why its item can't be used
  bool is_unresponsive = false;  ///< the error is a missing answer
  bool gone = false;             ///< the caller says that it is dead for good, so it is not read

  /// Null if the server has no item, or one that is not ours.
  [[nodiscard]] const ServerMetadata* metadata() const {
    return versioned ? versioned->parsed.get() : nullptr;
  }
  /// Whether the item has this list alone, and so no move is under way there.
  [[nodiscard]] bool has_only(const Routing& list) const {
    return metadata() != nullptr && !metadata()->next && metadata()->list.text == list.text();
  }
  void read();
  /// Replaces the item that was read, or adds one if there was none. If another client has written
  /// meanwhile, writes nothing and takes over that client's item.
  void write(const MetadataFactory& make);
};

/// Reads the items of all that are not gone, in parallel, so that their timeouts don't add up.
void read_in_parallel(std::span<ServerView> servers);
/// Whether both items have the same id, so that the two addresses lead to one server.
bool is_same_server(const ServerView& one, const ServerView& other);
/// Whether the list has this server, by this address.
bool has_server(const Routing& list, const Server& server);

/// All servers that some lists name, or the lists that these servers have. Each address occurs
/// once.
class ClusterView {
 public:
  /// Reads the items of all servers in the lists `roots`, and in the lists that these items have.
  /// Servers that are `gone` are not read.
  ClusterView(MembershipTracker& membership_tracker, const std::vector<const Routing*>& roots,
              const std::vector<ServerAddress>& gone = {});

  [[nodiscard]] std::vector<ServerView>& all() noexcept { return all_; }
  [[nodiscard]] const std::vector<ServerView>& all() const noexcept { return all_; }
  /// Returns the list for the item of the server `at`, with the mark at the entry that leads there.
  [[nodiscard]] StoredServerList with_self(const Routing& list, const ServerView& at) const;

 private:
  void add(const Routing& list, const std::vector<ServerAddress>& gone);

  std::vector<ServerView> all_;
};

}  // namespace memcachedlock::detail
