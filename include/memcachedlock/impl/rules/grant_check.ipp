#include "grant_check.hpp"

#include <cassert>

namespace memcachedlock::detail {

/// If the server has restarted since the record was read, our entry is gone. The token would also
/// combine the new epoch with a CAS id from before the restart.
bool may_mark_grant(const GrantFacts& facts) {
  const bool is_same_run = facts.admission.cache_generation.incarnation == facts.record_incarnation;
  return facts.admission.is_admitted && is_same_run;
}

GrantVerdict judge_grant(const GrantFacts& facts, Clock::time_point now) {
  assert(!facts.was_restarted_before_marker || may_mark_grant(facts));
  if (!facts.admission.is_admitted) return GrantVerdict::wait_for_guard;
  if (!may_mark_grant(facts) || facts.was_restarted_before_marker) return GrantVerdict::start_over;
  // After a late response or a stall, a waiter may be about to remove our entry.
  if (facts.lease.is_nearly_expired(now)) return GrantVerdict::start_over;
  return GrantVerdict::hold;
}

FencingToken choose_fencing_token(const TokenSources& sources) {
  if (sources.fencing_epoch == 0) return {};
  if (sources.is_unverified) return {sources.fencing_epoch, 0};
  if (sources.of_named_owner) return sources.of_named_owner;
  return {sources.fencing_epoch, sources.cas_id};
}

}  // namespace memcachedlock::detail
