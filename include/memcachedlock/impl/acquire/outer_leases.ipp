#include "outer_leases.hpp"

#include <algorithm>
#include <vector>

#include "../lease/extension.hpp"
#include "provisional_leases.hpp"
#include "reentry_table.hpp"
#include "self_wait.hpp"

namespace memcachedlock::detail {

namespace {

/// Returns when the owner has acquired the last lease that it must keep, because code has seen it.
/// Earlier leases must stay too. Otherwise a rival could take one of their keys and wait for that
/// last lease, while the owner waits for the rival.
Clock::time_point last_visible_acquire(const OwnerId& owner) {
  auto last = Clock::time_point::min();
  // A Lock is not in the table.
  for (const auto& leases :
       {ReentryTable::instance().leases_of(owner), leases_acquired_by_thread()}) {
    for (const auto& lease : leases) {
      const RenewalPolicy& policy = lease->renewal_policy();
      if (lease->is_held() && !policy.is_unexposed()) last = std::max(last, policy.since());
    }
  }
  return last;
}

bool was_lost_unexposed(const std::shared_ptr<KeyLease>& lease) {
  return lease->renewal_policy().is_unexposed() && !lease->is_held();
}

/// Extends all ZLocks of the owner to their whole length. Returns when the next extension is due.
Clock::time_point extend_zlocks_of(const OwnerId& owner) {
  // A renewed lease is left alone, so that its LockOptions::max_hold still ends it.
  auto leases = ReentryTable::instance().leases_of(owner);
  std::erase_if(leases, [](const auto& lease) {
    return lease->spec().type != LockType::zlock || lease->renewal_policy().is_renewed() ||
           !lease->is_held();
  });
  if (leases.empty()) return Clock::time_point::max();

  for (const auto& lease : leases) lease->renewal_policy().use_full_length();
  try_to_extend(leases);
  return next_extension_of(*std::ranges::min(leases, {}, &KeyLease::remaining));
}

}  // namespace

void give_up_if_unexposed(KeyLease& lease) {
  // Each poll of the inner level comes here, and a removal would wake it for the next one at once.
  if (!lease.renewal_policy().is_unexposed() || lease.state() == KeyLease::State::ended) return;

  // Another thread of the owner may be entering the lease. It reveals the lease, and then checks
  // that it is held. We do it the other way round, so at least one of us notices the other.
  lease.mark_lost();
  lease.announce_if_lost();
  if (lease.renewal_policy().is_unexposed()) lease.remove_async();
}

bool can_yield_lease(const OwnerId& owner, const KeyLease& lease) {
  return lease.renewal_policy().is_unexposed() &&
         lease.renewal_policy().since() > last_visible_acquire(owner);
}

/// The leases go together. If the owner kept one, a rival could take another and wait for that one.
void yield_outer_leases(const OwnerId& owner) {
  const Clock::time_point last_visible = last_visible_acquire(owner);
  for (const auto& lease : ReentryTable::instance().leases_of(owner)) {
    const bool must_stay = lease->is_held() && lease->renewal_policy().since() <= last_visible;
    if (must_stay || !lease->renewal_policy().is_unexposed()) continue;

    lease->self_wait.advice =
        "memcached was restarted or flushed, and an inner lock had to wait for the restart guard";
    give_up_if_unexposed(*lease);
  }
}

Clock::time_point maintain_outer_leases(const OwnerId& owner) {
  const Clock::time_point next_extension = extend_zlocks_of(owner);
  if (std::ranges::any_of(ReentryTable::instance().leases_of(owner), was_lost_unexposed))
    yield_outer_leases(owner);
  return next_extension;
}

}  // namespace memcachedlock::detail
