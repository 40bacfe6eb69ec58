// The servers at which a key must be locked: two while the server list changes, else one.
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

/// A home server at which a lock is held.
class HomeServer {
 public:
  /// `metadata` is the server's own item (`^server`) as it was when the lock was acquired.
  HomeServer(const Server& server, std::shared_ptr<const ServerMetadata> metadata)
      : server_(&server), metadata_(std::move(metadata)) {}

  [[nodiscard]] const ServerMetadata& metadata() const noexcept { return *metadata_; }
  /// Whether `server` is this one, by a name that the client or one of the server lists uses.
  [[nodiscard]] bool is(const Server& server) const {
    return &server == server_ || server.name() == server_->name() ||
           server.name() == metadata_->list.self ||
           (metadata_->next && server.name() == metadata_->next->self);
  }

 private:
  const Server* server_;
  std::shared_ptr<const ServerMetadata> metadata_;
};

/// The fencing token that a named owner has at one home server, and keeps at the other one.
struct InheritedToken {
  FencingToken token{};
  Clock::time_point until{};  ///< when the lease at the first server ends
};

/// The home servers of a key. An acquire learns them from the item (`^server`) of each server that
/// it contacts. So clients with different server lists can't hold a lock at once.
class HomeServers {
 public:
  explicit HomeServers(const RoutedLock& lock) : lock_(lock) {}

  /// The owner already holds the key at `first`, and now acquires it at this server. `floor` is the
  /// lowest NUMBER of a fencing token from here. If `fence` has no token, the owner gets one here.
  void set_first(HomeServer first, std::uint64_t floor, InheritedToken fence);
  [[nodiscard]] const std::optional<HomeServer>& first() const noexcept { return first_; }
  /// Whether `versioned`, the item of this server, shows that it is the first one by another name.
  [[nodiscard]] bool is_first(const std::optional<VersionedMetadata>& versioned) const;

  /// Whether the key must be locked at another server, in addition to this one or instead.
  [[nodiscard]] bool needs_other_server(const VersionedMetadata& versioned) const;
  /// Whether a lock at this second server is invalid, because the server list has changed again.
  [[nodiscard]] bool is_second_outdated(const VersionedMetadata& versioned) const;
  [[nodiscard]] Placement placement(const ServerMetadata& metadata) const;
  /// The NUMBER for a fencing token. Tokens from servers of the new list are higher than all from
  /// servers of the old one.
  [[nodiscard]] std::uint64_t fencing_epoch(const Admission& now) const;
  /// Returns the fencing token for an entry that holds the lock here. That of the first server is
  /// kept only while its lease runs, because other clients may hold the lock afterwards.
  [[nodiscard]] FencingToken inherited_token_or(FencingToken own) const {
    return fence_.token && Clock::now() < fence_.until ? fence_.token : own;
  }

 private:
  const RoutedLock& lock_;
  std::optional<HomeServer> first_;
  std::uint64_t floor_ = 0;
  InheritedToken fence_;
};

}  // namespace memcachedlock::detail
