#include "routing.hpp"

#include <fmt/format.h>
#include <libmemcached-1.0/memcached.h>

#include <cassert>
#include <new>
#include <string>
#include <utility>
#include <vector>

#include "../wire/server_metadata.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

Routing::Routing(std::vector<ServerAddress> addresses, std::vector<Server*> servers)
    : addresses_(std::move(addresses)),
      text_(list_text(addresses_)),
      servers_(std::move(servers)),
      hash_ring_(memcached_create(nullptr)) {
  assert(!servers_.empty() && servers_.size() == addresses_.size());
  if (hash_ring_ == nullptr) throw std::bad_alloc();
  memcached_behavior_set(hash_ring_, MEMCACHED_BEHAVIOR_KETAMA, 1);
  for (const ServerAddress& address : addresses_) {
    // The ring only hashes the host string, so the path of a Unix socket works too.
    memcached_server_add(hash_ring_, address.host.c_str(), address.port);
  }
}

Routing::~Routing() { memcached_free(hash_ring_); }

std::size_t Routing::hash_of(const Key& key) const {
  const std::string& item = placement_item(key);
  return memcached_generate_hash(hash_ring_, item.data(), item.size());
}

Server& Routing::server_of(const Key& key) const {
  if (servers_.size() == 1) return *servers_.front();
  return *servers_[(hash_of(key) + static_cast<std::size_t>(replica_rank(key))) % servers_.size()];
}

ReplicaServers Routing::replica_servers(const Key& key) const {
  ReplicaServers servers{};
  std::size_t index = hash_of(key);
  for (Server*& server : servers) server = servers_[index++ % servers_.size()];
  return servers;
}

namespace {

auto has_address(const ServerAddress& address) {
  return [&address](const Server& server) { return server.address() == address; };
}

}  // namespace

Server* RoutingCache::find_server(const ServerAddress& address) const {
  return servers_.find(has_address(address));
}

const Routing& RoutingCache::routing(std::string_view list) {
  std::vector<ServerAddress> addresses = parse_servers(list);
  const std::string text = list_text(addresses);
  if (addresses.size() > ServerMetadata::max_servers) {
    throw InvalidServers(fmt::format("too many servers: {}, but the limit is {}", addresses.size(),
                                     ServerMetadata::max_servers));
  }
  if (text.size() > ServerMetadata::max_list_bytes) {
    throw InvalidServers(
        fmt::format("the list of {} servers is too long: {} bytes, but the limit is {}",
                    addresses.size(), text.size(), ServerMetadata::max_list_bytes));
  }
  const auto has_text = [&](const Routing& candidate) { return candidate.text() == text; };
  if (const Routing* const cached_routing = routings_.find(has_text)) return *cached_routing;
  std::vector<Server*> servers;
  for (const ServerAddress& address : addresses) {
    servers.push_back(&servers_.find_or_add(has_address(address), address, options_));
  }
  return routings_.find_or_add(has_text, std::move(addresses), std::move(servers));
}

}  // namespace memcachedlock::detail
