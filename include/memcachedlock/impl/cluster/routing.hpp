// The server lists that a client has met, and which server of a list is the home server of a key.
#pragma once

#include <string>
#include <vector>

#include "../server/server.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/servers.hpp"

struct memcached_st;
#include <string_view>

#include "../base/grow_only_list.hpp"
#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

/// Immutable and thread safe. `servers` must be in the order of `addresses`, and must outlive this
/// object.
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

 private:
  const std::vector<ServerAddress> addresses_;
  const std::string text_;
  const std::vector<Server*> servers_;
  memcached_st* ring_;  // only hashes; never connects
};

/// Each address has one Server and each list one Routing, which stay until this object is
/// destroyed. Thread safe. Makes no requests.
class RoutingCache {
 public:
  /// `options` must outlive this object.
  explicit RoutingCache(const ClientOptions& options) : options_(options) {}

  /// Null if no list that the client has met names the server.
  [[nodiscard]] Server* find_server(const ServerAddress& address) const;
  /// The list that this text describes, in any of the ways to write it. Throws InvalidServers.
  const Routing& routing(std::string_view list);

 private:
  const ClientOptions& options_;
  GrowOnlyList<Server> servers_;
  GrowOnlyList<Routing> routings_;  // refer to `servers_`
};

}  // namespace memcachedlock::detail
