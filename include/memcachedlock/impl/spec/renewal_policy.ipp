// Implements growing leases, which start short so that a crashed writer does not block others for
// long.
//
// first_lease_of() chooses the duration that an acquire writes, and RoutedLock::first_lease()
// increases it for a high-latency server. RenewedEntry then renews the lease to next_length()
// whenever a third of it has elapsed, until limit(). If a renewal is too late, the entry has
// *lapsed*, and a waiter may remove it. A provisional lease is lost only if a waiter does so.
// acquire/provisional_leases.hpp extends a short lease before other code relies on it.
#include "renewal_policy.hpp"

#include <algorithm>
#include <cassert>

#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/zlock_options.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

FirstLease first_lease_of(const ZLockOptions& options, LeaseIs lease) noexcept {
  if (options.first_lease.count() > 0) return {options.first_lease};

  // A short lease can expire during a stall. Use one by default only if the call may run unlocked
  // anyway, as it does in an outage, so that the worst result is a conflict in the store.
  const bool may_run_unlocked = options.on_unavailable == OnUnavailable::proceed &&
                                options.restart_guard == RestartGuard::off;
  const bool relies_on_lease =
      lease == LeaseIs::visible || options.renew || options.until_transaction_ends != nullptr;
  if (!may_run_unlocked || relies_on_lease) return {};

  // The first renewal is due after a third of this time, so a typical write finishes without one.
  constexpr milliseconds default_first_lease{400};
  const bool is_short_already = options.timeout <= std::chrono::seconds(1);
  return {.length = is_short_already ? options.timeout : default_first_lease,
          .is_provisional = true};
}

RenewalPolicy::RenewalPolicy(const LockSpec& spec)
    : spec_(spec),
      flags_(initial_flags(spec)),
      length_(spec.options.timeout),
      is_renewed_(spec.options.renew),
      max_hold_(spec.options.max_hold),
      limit_(renewal_limit_from_now()) {
  assert(!is_provisional() || (spec.is_fail_open() && !is_renewed()));
}

// The growing, unexposed and provisional flags

unsigned RenewalPolicy::initial_flags(const LockSpec& spec) {
  if (!spec.grows()) return spec.relies_on_lease ? 0 : unexposed;
  return spec.first_lease.is_provisional ? all_flags : growing;
}

/// An entry can be reused only while no application code has seen its fencing token. A provisional
/// lease stops being reusable at use_full_length(), which is called when other code is about to
/// rely on it.
bool RenewalPolicy::is_reusable() const {
  const unsigned flags = flags_.load();
  return spec_.may_reuse_entry() && (flags == all_flags || flags == unexposed);
}

bool RenewalPolicy::is_too_short_for(const LockSpec& inner, milliseconds remaining) const noexcept {
  if (!inner.relies_on_lease) return false;
  if (is_provisional() || is_reusable()) return true;

  // A nested lock that is fail-open, or that has asked for a short initial lease itself, does not
  // need a full `timeout` of protection, so it accepts the lease as it is.
  if (inner.is_fail_open() || inner.grows()) return false;

  // Nested fail-closed locks normally share the outermost lock's lease. However, a fail-open or
  // growing lease was sized to let others overtake a slow writer, not to protect the work, so it is
  // extended if too little remains.
  const bool protects_work = !spec_.is_fail_open() && !spec_.grows();
  return !protects_work &&
         remaining < inner.options.timeout - lease_tolerance(inner.options.timeout);
}

void RenewalPolicy::use_full_length() noexcept { flags_.fetch_and(~growing); }

void RenewalPolicy::expose() noexcept {
  assert(!is_growing());
  flags_.store(0);
}

// The duration of each renewal

void RenewalPolicy::lengthen(milliseconds length) noexcept {
  milliseconds before = length_.load();
  while (before < length && !length_.compare_exchange_weak(before, length)) {
  }
}

/// A growing lease is renewed to twice its age, so that a long hold survives proportionally long
/// stalls. The result never decreases, because a renewal must not shorten the lease.
milliseconds RenewalPolicy::next_length(milliseconds last) const {
  if (!is_growing()) return length();
  // The manual and tests/model/growth.pml assume this factor.
  constexpr int growth_factor = 2;
  const auto age = std::chrono::ceil<milliseconds>(Clock::now() - since_);
  return std::min(length(), std::max({growth_factor * age, spec_.first_lease.length, last}));
}

// The time at which renewals stop

Clock::time_point RenewalPolicy::renewal_limit_from_now() const {
  const bool is_renewed_only_to_grow = spec_.grows() && !is_renewed();
  if (is_renewed_only_to_grow) return Clock::now() + length();

  const milliseconds max_hold = max_hold_.load();
  const auto time = max_hold.count() > 0 ? wait_limit(max_hold) : std::nullopt;
  return time ? Clock::now() + *time : Clock::time_point::max();
}

void RenewalPolicy::renew_for(milliseconds max_hold) noexcept {
  assert(!is_provisional());
  if (is_renewed_.exchange(true)) return;
  max_hold_.store(max_hold);
  restart_renewal_limit();
}

void RenewalPolicy::renew_until(Clock::time_point limit) noexcept {
  assert(spec_.is_replica);
  limit_.store(limit);
  is_renewed_.store(true);
}

}  // namespace memcachedlock::detail
