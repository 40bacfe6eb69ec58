#include "lifetimes.hpp"

#include <algorithm>

namespace memcachedlock::detail {

using std::chrono::milliseconds;

milliseconds min_item_ttl(const LockSpec& spec, milliseconds lease) {
  return spec.has_provisional_lease() ? std::max(lease, spec.options.timeout) : lease;
}

milliseconds item_ttl_with_margin(milliseconds lease) {
  // Add a generous margin, because only a `cas` can extend the item's expiry, and a `cas` keeps
  // failing under heavy contention.
  constexpr milliseconds min_margin = std::chrono::minutes(10);
  return lease + std::max(lease + confirmation_grace, min_margin);
}

Lifetime lifetime_that_keeps_expiry(const Record& record) {
  // An expiry of 0 means that it is unknown.
  return record.expiry != 0 ? Lifetime{} : lifetime_for_longest_lease(record);
}

Lifetime lifetime_for_longest_lease(const Record& record) {
  Lifetime lifetime;
  for (const Entry& entry : record.entries) {
    lifetime.item = std::max(lifetime.item, item_ttl_with_margin(entry.lease));
  }
  return lifetime;
}

Lifetime record_lifetime_for_new_lease(std::string_view acquisition_id,
                                       const LockRequest& request) {
  const LockSpec& spec = *request.lock;
  const milliseconds lease = request.lease;
  const bool is_uncontended_exclusive = spec.capacity == exclusive && !spec.stats.contended();
  const milliseconds min_ttl = min_item_ttl(spec, lease);
  return {acquisition_id, lease,
          is_uncontended_exclusive ? min_ttl : item_ttl_with_margin(min_ttl)};
}

}  // namespace memcachedlock::detail
