#include "lease_check.hpp"

#include <cassert>

namespace memcachedlock::detail {

LeaseCheck check_lease(const Record& record, const Entry& entry, const LeaseInputs& inputs) {
  assert(record.holds(entry.acquisition_id));
  using Write = LeaseCheck::Write;
  const LastWrite& last_write = inputs.last_write;
  const bool item_outlives_lease = record.item_outlives_entry(entry, last_write.did_set_item_ttl);

  // Our last write did not take effect, so write again. Normally we rewrite the record, which also
  // extends the item's TTL. But if our last rewrite lost a race and the item already outlives our
  // lease, we append a renewal, which a concurrent write cannot make fail.
  if (entry.count < last_write.count || (entry.is_bounded() && !last_write.is_bounded)) {
    const bool lost_cas_race =
        last_write.did_set_item_ttl && record.expiry != 0 && item_outlives_lease;
    return {lost_cas_race ? Write::renew : Write::rewrite};
  }
  const bool is_unbounded = !last_write.is_bounded;

  // Renew the entry if we have not yet confirmed that we got the lock, or if its stored expiry
  // time is earlier than the one that we wrote.
  if (!entry.confirmed || entry.end < last_write.end) return {Write::renew, is_unbounded};

  // Waiters time our lease from when they see our entry's COUNT change, whereas we time it from our
  // latest write. An earlier, unacknowledged write may have caused that change, in which case the
  // waiters' timers would expire before ours. To prevent that, the renewal marks our entry as not
  // bounded, so that waiters use its END instead. Repeat it until two consecutive responses show
  // the entry as not bounded (PROTOCOL.md, "Rules of watched leases").
  if (inputs.has_unacked_write && !inputs.was_unbounded) return {Write::renew, is_unbounded};

  // Only a rewrite helps if the item would expire during our lease, or if the lease duration stored
  // in our entry is so short that waiters would remove the entry early.
  const bool is_protected = item_outlives_lease && entry.allows_lease_of(inputs.lease);
  return {is_protected ? Write::none : Write::rewrite, is_unbounded};
}

}  // namespace memcachedlock::detail
