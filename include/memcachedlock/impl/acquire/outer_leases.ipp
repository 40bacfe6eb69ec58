#include "outer_leases.hpp"

#include <algorithm>

#include "../lease/extension.hpp"
#include "provisional_leases.hpp"
#include "reentry_table.hpp"
#include "self_wait.hpp"

namespace memcachedlock::detail {

namespace {

/// Returns when the owner acquired its newest exposed lease. Only leases acquired after that time
/// may be yielded. If the owner yielded an older key A while it kept the exposed key B, another
/// client could take A and wait for B while the owner waits to get A back, which is a deadlock.
Clock::time_point newest_exposed_acquire_time(const OwnerId& owner) {
  auto newest_time = Clock::time_point::min();
  // Non-reentrant locks are not in the ReentryTable, so search the thread's leases as well.
  for (const auto& leases :
       {ReentryTable::instance().leases_of(owner), leases_acquired_by_thread()}) {
    for (const auto& lease : leases) {
      const RenewalPolicy& policy = lease->renewal_policy();
      if (lease->is_held() && !policy.is_unexposed())
        newest_time = std::max(newest_time, policy.since());
    }
  }
  return newest_time;
}

bool is_lost_and_unexposed(const std::shared_ptr<KeyLease>& lease) {
  return lease->renewal_policy().is_unexposed() && !lease->is_held();
}

/// Extends all of the owner's ZLocks to their full length. Returns when the next extension is due.
Clock::time_point extend_zlocks_of(const OwnerId& owner) {
  // Skip automatically renewed leases, because extending them here could keep them alive beyond
  // their LockOptions::max_hold.
  auto leases = ReentryTable::instance().leases_of(owner);
  std::erase_if(leases, [](const auto& lease) {
    return lease->spec().type != LockType::zlock || lease->renewal_policy().has_auto_renewal() ||
           !lease->is_held();
  });
  if (leases.empty()) return Clock::time_point::max();

  for (const auto& lease : leases) lease->renewal_policy().use_full_length();
  try_extend_to_full_length(leases);
  return next_extension_time(*std::ranges::min(leases, {}, &KeyLease::remaining));
}

}  // namespace

void give_up_if_unexposed(KeyLease& lease) {
  // Skip a lease that has already ended, to avoid a busy loop. A waiting nested acquire calls this
  // function on every poll, and removing the lease again would wake that acquire for another poll.
  if (!lease.renewal_policy().is_unexposed() || lease.state() == KeyLease::State::ended) return;

  // Another thread of the owner may be reentering the lease concurrently. That thread marks the
  // lease as seen by the application (exposed) and then checks that it is held. We mark the lease
  // lost and then check that it is still unexposed, so at least one of the two threads notices the
  // other.
  lease.mark_lost();
  lease.announce_if_lost();
  if (lease.renewal_policy().is_unexposed()) lease.remove_async();
}

bool can_yield_lease(const OwnerId& owner, const KeyLease& lease) {
  return lease.renewal_policy().is_unexposed() &&
         lease.renewal_policy().since() > newest_exposed_acquire_time(owner);
}

/// The leases are given up together. If the owner gave up key A but kept key B, another client
/// could take A and wait for B while the owner waits to get A back, which is a deadlock.
void yield_outer_leases(const OwnerId& owner) {
  const Clock::time_point newest_exposed_acquired_at = newest_exposed_acquire_time(owner);
  for (const auto& lease : ReentryTable::instance().leases_of(owner)) {
    const bool is_needed_for_lock_order =
        lease->is_held() && lease->renewal_policy().since() <= newest_exposed_acquired_at;
    if (is_needed_for_lock_order || !lease->renewal_policy().is_unexposed()) continue;

    lease->known_loss_cause =
        "memcached was restarted or flushed, and an inner lock had to wait for the restart guard";
    give_up_if_unexposed(*lease);
  }
}

Clock::time_point maintain_outer_leases(const OwnerId& owner) {
  const Clock::time_point next_extension = extend_zlocks_of(owner);
  if (std::ranges::any_of(ReentryTable::instance().leases_of(owner), is_lost_and_unexposed))
    yield_outer_leases(owner);
  return next_extension;
}

}  // namespace memcachedlock::detail
