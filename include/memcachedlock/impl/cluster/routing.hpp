// Maps each key to the server that stores it, and caches the server lists that a client has seen.
#pragma once

#include <array>
#include <string>
#include <vector>

#include "../rules/quorum.hpp"
#include "../server/server.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/servers.hpp"

struct memcached_st;
#include <string_view>

#include "../base/grow_only_list.hpp"
#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

using ReplicaServers = std::array<Server*, max_replicas>;

/// A server list with its consistent hash ring. Immutable and thread safe. `servers` must be in the
/// same order as `addresses`, and must outlive this object.
class Routing {
 public:
  Routing(std::vector<ServerAddress> addresses, std::vector<Server*> servers);
  ~Routing();
  Routing(const Routing&) = delete;
  Routing& operator=(const Routing&) = delete;

  [[nodiscard]] const std::string& text() const noexcept { return text_; }
  [[nodiscard]] const std::vector<ServerAddress>& addresses() const noexcept { return addresses_; }
  [[nodiscard]] const std::vector<Server*>& servers() const noexcept { return servers_; }
  [[nodiscard]] Server& server_of(const Key& key) const;
  /// Returns the servers of a majority lock, by rank.
  [[nodiscard]] ReplicaServers replica_servers(const Key& key) const;

 private:
  [[nodiscard]] std::size_t hash_of(const Key& key) const;

  const std::vector<ServerAddress> addresses_;
  const std::string text_;
  const std::vector<Server*> servers_;
  memcached_st* hash_ring_;  // Used only for hashing, and never connects.
};

/// Owns one Server per address and one Routing per list, all of which live as long as this object.
/// Thread safe. Sends no requests.
class RoutingCache {
 public:
  /// `options` must outlive this object.
  explicit RoutingCache(const ClientOptions& options) : options_(options) {}

  /// Returns null if the address is in none of the lists that the client has seen.
  [[nodiscard]] Server* find_server(const ServerAddress& address) const;
  /// Returns the Routing for `list`. Equivalent spellings of a list share one Routing. Throws
  /// InvalidServers.
  const Routing& routing(std::string_view list);

 private:
  const ClientOptions& options_;
  GrowOnlyList<Server> servers_;
  GrowOnlyList<Routing> routings_;  // These point into `servers_`.
};

}  // namespace memcachedlock::detail
