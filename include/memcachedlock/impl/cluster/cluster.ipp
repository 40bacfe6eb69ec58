#include "cluster.hpp"

#include <fmt/format.h>

#include <utility>

#include "../base/text.hpp"
#include "best_effort_coordination.hpp"
#include "memcachedlock/error.hpp"
#include "metadata_coordination.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::size_t max_server_name_length = 100;

std::unique_ptr<Coordination> make_coordination(std::string_view servers,
                                                const ClientOptions& options,
                                                MembershipTracker& membership_tracker) {
  if (!options.best_effort)
    return std::make_unique<MetadataCoordination>(options, membership_tracker);
  if (servers.contains('>'))
    throw InvalidServers(
        "best-effort mode does not follow a server list change (OLD>NEW); give a single list");
  return std::make_unique<BestEffortCoordination>();
}

}  // namespace

Cluster::Cluster(std::string_view servers, ClientOptions options)
    : options_(std::move(options)),
      membership_tracker_(servers, options_),
      name_(to_safe_token(membership_tracker_.configured_list().text(), max_server_name_length)),
      coordination_(make_coordination(servers, options_, membership_tracker_)) {}

Server& Cluster::server_at(const ServerAddress& address) {
  Server* const server = membership_tracker_.routing_cache().find_server(address);
  if (server == nullptr) {
    throw InvalidServers(
        fmt::format("{} is not one of this client's servers", address.to_string()));
  }
  return *server;
}

}  // namespace memcachedlock::detail
