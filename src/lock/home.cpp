#include "lock/home.hpp"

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

Demand Homes::demand(const ServerItem& item) const {
  return lock_->cluster->demand(item, lock_.server(), lock_->key);
}

bool Homes::needs_other_server(const SeenItem& seen) const {
  if (!seen.item || !seen.item->confirmed || first_) return false;
  return !demand(*seen.item).is_here_alone();
}

bool Homes::is_second_outdated(const SeenItem& seen) const {
  if (!first_ || !seen.item || !seen.item->confirmed) return false;
  const Demand demand = this->demand(*seen.item);
  // A later move leads from this server to the first one, which then gives the fencing tokens.
  if (demand.here && demand.by_next != nullptr) return true;
  const auto is_missing = [&](const Server* server) {
    return server != nullptr && !first_->is(*server);
  };
  return is_missing(demand.by_list) || is_missing(demand.by_next);
}

std::uint64_t Homes::epoch(const Admission& now) const {
  if (!first_) return now.epoch;
  std::uint64_t floor = floor_;
  if (now.item->next) {
    const Demand demand = this->demand(*now.item);
    if (demand.here && demand.by_list != nullptr) floor = std::max(floor, now.item->floor);
  }
  return std::max(now.epoch, floor);
}

}  // namespace memcachedlock::detail
