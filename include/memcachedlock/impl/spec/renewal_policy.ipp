// Implements growing leases, which start short so that a crashed writer does not block others for
// long.
//
// first_lease_of() chooses the duration that an acquire writes, and RoutedLock::first_lease()
// increases it for a high-latency server. RenewedEntry then renews the lease to next_length()
// whenever a third of it has elapsed, until limit(). If a renewal is too late, the entry has
// *lapsed*, and a waiter may remove it. A provisional lease is lost only if a waiter does so.
// acquire/provisional_leases.hpp extends a provisional lease before other code relies on it.
#include "renewal_policy.hpp"

#include <algorithm>
#include <cassert>

#include "memcachedlock/zlock_options.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

FirstLease first_lease_of(const ZLockOptions& options, Exposure exposure) noexcept {
  if (options.first_lease.count() > 0) return {options.first_lease};

  // A first lease can expire while the process is stalled. Use one by default only if the options
  // already let the function run without the lock during an outage. The application then relies on
  // its database to detect conflicting writes, so an early expiry is harmless.
  const bool may_run_unlocked = options.on_unavailable == OnUnavailable::proceed &&
                                options.restart_guard == RestartGuard::off;
  const bool exposes_lease =
      exposure == Exposure::exposed || options.renew || options.until_transaction_ends != nullptr;
  if (!may_run_unlocked || exposes_lease) return {};

  // The first renewal is due after a third of this time, so a typical write finishes without one.
  constexpr milliseconds default_first_lease{400};
  const bool is_timeout_already_short = options.timeout <= std::chrono::seconds(1);
  return {.length = is_timeout_already_short ? options.timeout : default_first_lease,
          .is_unexposed = true};
}

RenewalPolicy::RenewalPolicy(const LockSpec& spec, milliseconds granted_length, bool is_unverified)
    : spec_(spec),
      is_unverified_(is_unverified),
      flags_(initial_flags(spec)),
      full_length_(spec.options.timeout),
      current_length_(granted_length),
      growth_limit_(acquired_at_ + spec.options.timeout) {
  if (const auto request = first_request()) requests_.add(*request);
  assert(!is_provisional() || (spec.is_fail_open() && !has_auto_renewal()));
}

// The growing, unexposed and provisional flags

unsigned RenewalPolicy::initial_flags(const LockSpec& spec) {
  if (!spec.has_growing_lease()) return spec.exposes_lease ? 0 : unexposed;
  return spec.has_provisional_lease() ? all_flags : growing;
}

/// In a handoff, the next thread may reuse this lease's entry only if no application code has
/// seen its fencing token. Calling use_full_length() on a provisional lease also
/// prevents reuse, because it means that other code is about to rely on the lease.
bool RenewalPolicy::is_entry_reusable() const {
  const unsigned flags = flags_.load();
  return spec_.may_reuse_entry() && (flags == all_flags || flags == unexposed);
}

bool RenewalPolicy::is_too_short_for(const LockSpec& inner, milliseconds remaining) const noexcept {
  if (!inner.exposes_lease) return false;
  // An unverified entry may also have been broken or evicted before this call began.
  if (is_provisional() || may_lack_token()) return true;
  // With `max_pending`, a nested lock gets a full lease whether or not the entry was reused.
  if (spec_.options.max_pending > 0 && is_entry_reusable()) return true;

  // A nested lock that is fail-open, or that has asked for a first lease itself, does not need a
  // full `timeout` of protection, so it accepts the lease as it is.
  if (inner.is_fail_open() || inner.has_growing_lease()) return false;

  // A nested fail-closed lock normally accepts the outermost lock's lease as it is. However, if the
  // outer lock is fail-open or started with a first lease, its lease is deliberately short so that
  // other writers can overtake a slow one. That lease must be extended if less remains than the
  // nested lock's `timeout`.
  const bool has_full_length_outer_lease = !spec_.is_fail_open() && !spec_.has_growing_lease();
  return !has_full_length_outer_lease &&
         remaining < inner.options.timeout - max_lease_shortfall(inner.options.timeout);
}

void RenewalPolicy::use_full_length() noexcept { flags_.fetch_and(~growing); }

void RenewalPolicy::expose() noexcept {
  assert(!is_growing());
  flags_.store(0);
}

// The duration of each renewal

void RenewalPolicy::lengthen(milliseconds length) noexcept {
  milliseconds previous_length = full_length_.load();
  while (previous_length < length && !full_length_.compare_exchange_weak(previous_length, length)) {
  }
}

/// A growing lease is renewed to twice its age, so that a long hold survives proportionally long
/// stalls. The result never decreases, because a renewal must not shorten the lease.
milliseconds RenewalPolicy::next_length() const {
  if (!is_growing()) return length();
  // The manual and tests/model/growth.pml assume this factor.
  constexpr int growth_factor = 2;
  const auto age = std::chrono::ceil<milliseconds>(Clock::now() - acquired_at_);
  return std::min(length(), std::max({growth_factor * age, spec_.first_lease, current_length()}));
}

// The time at which renewals stop

Clock::time_point RenewalPolicy::limit() const noexcept {
  const bool is_renewed_only_to_grow = spec_.has_growing_lease() && !has_auto_renewal();
  return is_renewed_only_to_grow ? std::min(growth_limit_.load(), requests_.limit())
                                 : requests_.limit();
}

void RenewalPolicy::restart_renewal_limit() noexcept {
  if (spec_.has_growing_lease()) growth_limit_.store(Clock::now() + length());
  requests_.restart();
}

}  // namespace memcachedlock::detail
