#include "homes.hpp"

#include <algorithm>

namespace memcachedlock::detail {

void Homes::set_first(Home first, std::uint64_t floor, KeptFence fence) {
  first_ = std::move(first);
  floor_ = floor;
  fence_ = fence;
}

bool Homes::is_first(const std::optional<SeenItem>& seen) const {
  return first_ && seen && seen->item && seen->item->id == first_->item().id;
}

Placement Homes::placement(const ServerItem& item) const {
  return placement_of(lock_->cluster->lists(), item, lock_.server(), lock_->key);
}

bool Homes::needs_other_server(const SeenItem& seen) const {
  if (!seen.item || !seen.item->confirmed || first_) return false;
  return !placement(*seen.item).is_only_this_server();
}

bool Homes::is_second_outdated(const SeenItem& seen) const {
  if (!first_ || !seen.item || !seen.item->confirmed) return false;
  const Placement placement = this->placement(*seen.item);
  // A later move leads from this server to the first one, which then gives the fencing tokens.
  if (placement.includes_this_server && placement.next_home != nullptr) return true;
  const auto is_missing = [&](const Server* server) {
    return server != nullptr && !first_->is(*server);
  };
  return is_missing(placement.current_home) || is_missing(placement.next_home);
}

std::uint64_t Homes::fencing_epoch(const Admission& now) const {
  if (!first_) return now.fencing_epoch;
  std::uint64_t floor = floor_;
  if (now.item->next) {
    const Placement placement = this->placement(*now.item);
    if (placement.includes_this_server && placement.current_home != nullptr)
      floor = std::max(floor, now.item->floor);
  }
  return std::max(now.fencing_epoch, floor);
}

}  // namespace memcachedlock::detail
