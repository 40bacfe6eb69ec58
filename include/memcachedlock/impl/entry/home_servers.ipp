#include "home_servers.hpp"

#include <algorithm>

namespace memcachedlock::detail {

void HomeServers::set_first_server(HomeServer first, std::uint64_t floor,
                                   InheritedToken inherited_token) {
  first_server_ = std::move(first);
  min_fencing_epoch_ = floor;
  inherited_token_ = inherited_token;
}

bool HomeServers::is_same_as_first_server(
    const std::optional<VersionedMetadata>& server_metadata) const {
  return first_server_ && server_metadata && server_metadata->parsed &&
         server_metadata->parsed->id == first_server_->metadata_id();
}

Placement HomeServers::placement(const ServerMetadata* metadata) const {
  return lock_->cluster->coordination().placement(lock_.server(), metadata, lock_->key);
}

bool HomeServers::needs_other_server(const VersionedMetadata& server_metadata) const {
  if (!server_metadata.parsed || !server_metadata.parsed->confirmed || first_server_) return false;
  return !placement(server_metadata.parsed.get()).is_only_this_server();
}

bool HomeServers::is_server_pair_outdated(const VersionedMetadata& server_metadata) const {
  if (!first_server_ || !server_metadata.parsed || !server_metadata.parsed->confirmed) return false;
  const Placement placement = this->placement(server_metadata.parsed.get());
  // Another server list change has begun, and it moves the key away from this server. The second
  // server of a pair issues the fencing token and must be the key's new server, which this one no
  // longer is.
  if (placement.includes_this_server && placement.server_in_next_list != nullptr) return true;
  const auto is_unlocked_home_server = [&](const Server* server) {
    return server != nullptr && !first_server_->is(*server);
  };
  return is_unlocked_home_server(placement.server_in_current_list) ||
         is_unlocked_home_server(placement.server_in_next_list);
}

std::uint64_t HomeServers::fencing_epoch(const Admission& admission) const {
  if (!first_server_) return admission.fencing_epoch;
  std::uint64_t floor = min_fencing_epoch_;
  if (admission.metadata->next) {
    const Placement placement = this->placement(admission.metadata.get());
    if (placement.includes_this_server && placement.server_in_current_list != nullptr)
      floor = std::max(floor, admission.metadata->floor);
  }
  return std::max(admission.fencing_epoch, floor);
}

}  // namespace memcachedlock::detail
