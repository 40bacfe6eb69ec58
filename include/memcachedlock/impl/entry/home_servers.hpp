// Tracks a key's home servers, which are the servers that store its lock. A key normally has one.
// While the server list changes, it may have two, one from each list, and is locked at both.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <utility>

#include "../cluster/cluster.hpp"
#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "memcachedlock/fencing_token.hpp"

namespace memcachedlock::detail {

/// A server at which a lock is held, together with that server's metadata.
class HomeServer {
 public:
  /// `metadata` is the server metadata (`^server`) as it was when the lock was acquired. It is null
  /// in best-effort mode, in which a key has only one server.
  HomeServer(const Server& server, std::shared_ptr<const ServerMetadata> metadata)
      : server_(&server), metadata_(std::move(metadata)) {}

  [[nodiscard]] std::uint64_t metadata_id() const noexcept { return metadata_ ? metadata_->id : 0; }
  /// Whether `server` refers to this server. A server can have different names in the client's
  /// configuration and in the old and new server lists, so all three are compared.
  [[nodiscard]] bool is(const Server& server) const {
    return &server == server_ || server.name() == server_->name() ||
           server.name() == metadata_->list.self ||
           (metadata_->next && server.name() == metadata_->next->self);
  }

 private:
  const Server* server_;
  std::shared_ptr<const ServerMetadata> metadata_;
};

/// During a server list change, a key is locked at two servers. If several processes share one
/// owner name, the fencing token that they got at the first server is carried over to the second,
/// so that they all keep using the same token.
struct InheritedToken {
  FencingToken token{};
  Clock::time_point until{};  ///< when the lease at the first server ends
};

/// Determines the servers at which a key must be locked. They are derived from the server lists
/// stored in memcached (the `^server` item), not just from the client's own list, so that clients
/// with different lists cannot hold a lock at the same time.
class HomeServers {
 public:
  explicit HomeServers(const RoutedLock& lock) : lock_(lock) {}

  /// During a server list change, records that the key is already held at `first`, so this server
  /// is the second of its two servers. `floor` is the minimum fencing epoch for a token issued
  /// here. `inherited_token` is the token to carry over from `first`, or empty if a new token is to
  /// be issued.
  void set_first_server(HomeServer first, std::uint64_t floor, InheritedToken inherited_token);
  [[nodiscard]] const std::optional<HomeServer>& first() const noexcept { return first_server_; }
  /// Whether this server is the same memcached instance as the server at which the key is already
  /// held. `server_metadata` is this server's metadata.
  [[nodiscard]] bool is_same_as_first_server(
      const std::optional<VersionedMetadata>& server_metadata) const;

  /// Whether the key must be locked at another server, in addition to this one or instead.
  [[nodiscard]] bool needs_other_server(const VersionedMetadata& server_metadata) const;
  /// For a key that is already held at another server, whether the server list has changed again so
  /// that these two servers are no longer the right pair.
  [[nodiscard]] bool is_server_pair_outdated(const VersionedMetadata& server_metadata) const;
  [[nodiscard]] Placement placement(const ServerMetadata* metadata) const;
  /// Returns the fencing epoch for a token issued here. During a server list change, it is raised
  /// so that tokens from the key's new server are higher than all tokens from its old one.
  [[nodiscard]] std::uint64_t fencing_epoch(const Admission& admission) const;
  [[nodiscard]] bool has_lease_at_first_server_expired() const {
    return first_server_ && Clock::now() >= inherited_token_.until;
  }
  /// Returns the token from the server at which the key was locked first, or else `local_token`.
  [[nodiscard]] FencingToken inherited_token_or(FencingToken local_token) const {
    return inherited_token_.token ? inherited_token_.token : local_token;
  }

 private:
  const RoutedLock& lock_;
  std::optional<HomeServer> first_server_;
  std::uint64_t min_fencing_epoch_ = 0;
  InheritedToken inherited_token_;
};

}  // namespace memcachedlock::detail
