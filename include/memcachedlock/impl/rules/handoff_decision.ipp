#include "handoff_decision.hpp"

#include <cassert>

namespace memcachedlock::detail {

namespace {

/// Limits how often and for how long the threads of one process may pass a lock among themselves
/// while other processes wait, so that those processes do not starve.
bool has_reached_handoff_limit(const Cohort& cohort, Clock::time_point now) {
  constexpr unsigned max_local_handoffs = 8;
  constexpr std::chrono::milliseconds max_cohort_duration{50};
  return cohort.handoff_count >= max_local_handoffs || now - cohort.since >= max_cohort_duration;
}

}  // namespace

/// A thread that has already joined the queue in memcached must wait for its turn there.
///
/// If other clients also hold or wait for the lock, two more cases are excluded. A shared lock is
/// not handed off, because the new reader would overtake waiting writers. Neither is a lock with a
/// named owner, because other threads or processes with that owner name may depend on the holder's
/// entry.
bool may_hand_off(const HolderState& holder, const Receiver& receiver, const Cohort& cohort,
                  Clock::time_point now) {
  assert(!holder.was_rewritten_after_restart());
  if (has_reached_handoff_limit(cohort, now) && holder.record().waiters() != 0) return false;
  if (!receiver.can_use_holders_response || receiver.is_queued_in_memcached || !holder.holds())
    return false;
  if (holder.is_only_entry()) return true;

  const Capacity capacity = holder.terms().capacity;
  if (capacity == unlimited || receiver.capacity != capacity) return false;
  return holder.entry().owner() == "-" && !receiver.has_named_owner;
}

bool may_reuse_holder_entry(const HolderState& holder, HeldLease lease, const Receiver& receiver,
                            const Cohort& cohort, Clock::time_point now) {
  // Both threads would have the same fencing token, so neither may be able to see it.
  if (lease == HeldLease::exposed) return false;
  if (!receiver.may_reuse_entry) return false;

  // Reusing the entry sends no request, so it cannot detect that other processes have started to
  // wait. Stop after a limited number of handoffs, so that those processes do not starve.
  if (has_reached_handoff_limit(cohort, now) || !may_hand_off(holder, receiver, cohort, now))
    return false;

  // An unacknowledged renewal may still be in flight, and the next holder could mistake it for a
  // write of its own.
  if (holder.unacked_writes() > 0) return false;

  // The receiver skips the checks of the server list and for a recent restart, and relies on those
  // of the acquire that wrote the entry. Their results are valid only for the same configuration.
  const bool has_time_to_renew = holder.until() - now >= receiver.lease / 2;
  return receiver.has_holders_configuration && has_time_to_renew;
}

/// If no other process is waiting, none can starve, so the count and the timer start again.
Cohort cohort_after_handoff(const Cohort& cohort, const Receiver& receiver, const Record& record) {
  assert(!record.entries.empty());
  if (receiver.may_reuse_entry && record.waiters() == 0) return {};
  return {cohort.handoff_count + 1, cohort.since};
}

}  // namespace memcachedlock::detail
