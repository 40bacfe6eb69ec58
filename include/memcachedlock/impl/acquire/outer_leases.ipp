#include "outer_leases.hpp"

#include <algorithm>

#include "reentry_table.hpp"
#include "self_wait.hpp"
#include "widening.hpp"

namespace memcachedlock::detail {

void give_up_if_unseen(KeyLease& lease) {
  // Each poll of the inner level comes here, and a removal would wake it for the next one at once.
  if (!lease.term().is_unseen() || lease.state() == KeyLease::State::ended) return;

  // Another thread of the owner may be entering the lease. It reveals the lease, and then checks
  // that it is held. We do it the other way round, so at least one of us notices the other.
  lease.mark_lost();
  lease.announce_if_lost();
  if (lease.term().is_unseen()) lease.remove_async();
}

void give_way_if_unseen(KeyLease& lease) {
  if (!lease.term().is_unseen()) return;
  lease.self_wait.advice =
      "memcached has lost its memory, and an inner lock has waited for its restart guard";
  give_up_if_unseen(lease);
}

/// A lease that code has seen must stay. If it came later than this one, a rival could take this
/// key and wait for that lease, while the owner waits for the rival.
bool can_give_way(const OwnerId& owner, const KeyLease& lease) {
  const auto is_later_and_stays = [&](const std::shared_ptr<KeyLease>& other) {
    const LeaseTerm& term = other->term();
    return other->is_held() && !term.is_unseen() && term.since() >= lease.term().since();
  };
  return lease.term().is_unseen() &&
         std::ranges::none_of(ReentryTable::instance().leases_of(owner), is_later_and_stays) &&
         std::ranges::none_of(own_leases(), is_later_and_stays);  // a Lock is not in the table
}

Clock::time_point tend_outer_leases(const OwnerId& owner) {
  const Clock::time_point next_extension = prolong_zlocks_of(owner);

  // Once one lease is lost, all go that can. If the owner kept one, a rival could take the lost key
  // and wait for that one, against the order of both.
  auto leases = ReentryTable::instance().leases_of(owner);
  if (std::ranges::all_of(leases, &KeyLease::is_held)) return next_extension;
  std::erase_if(leases, [&](const auto& lease) { return !can_give_way(owner, *lease); });
  for (const auto& lease : leases) give_way_if_unseen(*lease);
  return next_extension;
}

}  // namespace memcachedlock::detail
