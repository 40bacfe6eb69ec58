// How a lease begins short and grows, so that a dead writer does not stop the others for long.
//
// first_lease_of() chooses the lease that an acquire writes, which RoutedLock::first_lease() raises
// for a distant server. RenewedEntry then renews it to next_length(), after each third of it, until
// limit(). If a renewal comes too late, the entry has *lapsed*, and a waiter may remove it. A
// hidden lease is lost only if one does. Before other code relies on a short lease,
// acquire/provisional_leases.hpp extends it.
#include "renewal_policy.hpp"

#include <algorithm>
#include <cassert>

#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/zlock_options.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

FirstLease first_lease_of(const ZLockOptions& options, LeaseIs lease) noexcept {
  if (options.first_lease.count() > 0) return {options.first_lease};

  // A stall may end a short lease. That must cost no more than a conflict, as an outage does.
  const bool may_run_unlocked = options.on_unavailable == OnUnavailable::proceed &&
                                options.restart_guard == RestartGuard::off;
  const bool relies_on_lease =
      lease == LeaseIs::visible || options.renew || options.until_transaction_ends != nullptr;
  if (!may_run_unlocked || relies_on_lease) return {};

  // The first renewal is due after a third of this time, so a usual write needs none.
  constexpr milliseconds usual{400};
  const bool is_short_already = options.timeout <= std::chrono::seconds(1);
  return {.length = is_short_already ? options.timeout : usual, .is_provisional = true};
}

RenewalPolicy::RenewalPolicy(const LockSpec& spec)
    : spec_(spec),
      flags_(initial_flags(spec)),
      length_(spec.options.timeout),
      is_renewed_(spec.options.renew),
      max_hold_(spec.options.max_hold),
      limit_(limit_from_now()) {
  assert(!is_provisional() || (spec.is_fail_open() && !is_renewed()));
}

// The flags

unsigned RenewalPolicy::initial_flags(const LockSpec& spec) {
  if (!spec.grows()) return spec.relies_on_lease ? 0 : unexposed;
  return spec.first_lease.is_provisional ? all_flags : growing;
}

/// A hidden lease is no longer reusable once it has been widened.
bool RenewalPolicy::is_reusable() const {
  const unsigned flags = flags_.load();
  return spec_.may_reuse_entry() && (flags == all_flags || flags == unexposed);
}

bool RenewalPolicy::is_too_short_for(const LockSpec& inner, milliseconds left) const noexcept {
  if (!inner.relies_on_lease) return false;
  if (is_provisional() || is_reusable()) return true;

  // A soft level takes a visible lease as it is, and so does one that has asked for a short one.
  if (inner.is_fail_open() || inner.grows()) return false;

  // Strict levels share the lease of the outermost one. But a lease that is soft or grows was
  // chosen to pass a slow writer, and not to protect its work.
  const bool protects_work = !spec_.is_fail_open() && !spec_.grows();
  return !protects_work && left < inner.options.timeout - lease_tolerance(inner.options.timeout);
}

void RenewalPolicy::use_full_length() noexcept { flags_.fetch_and(~growing); }

void RenewalPolicy::expose() noexcept {
  assert(!is_growing());
  flags_.store(0);
}

// The length

void RenewalPolicy::lengthen(milliseconds length) noexcept {
  milliseconds before = length_.load();
  while (before < length && !length_.compare_exchange_weak(before, length)) {
  }
}

/// Twice the age lets a long hold outlast long stalls. The result never falls, because a renewal
/// must not shorten the lease.
milliseconds RenewalPolicy::next_length(milliseconds last) const {
  if (!is_growing()) return length();
  constexpr int growth_factor = 2;  // as in the manual, and in tests/model/growth.pml
  const auto age = std::chrono::ceil<milliseconds>(Clock::now() - since_);
  return std::min(length(), std::max({growth_factor * age, spec_.first_lease.length, last}));
}

// The limit

Clock::time_point RenewalPolicy::limit_from_now() const {
  const bool only_grows = spec_.grows() && !is_renewed();
  if (only_grows) return Clock::now() + length();

  const milliseconds max_hold = max_hold_.load();
  const auto time = max_hold.count() > 0 ? wait_limit(max_hold) : std::nullopt;
  return time ? Clock::now() + *time : Clock::time_point::max();
}

void RenewalPolicy::renew_for(milliseconds max_hold) noexcept {
  assert(!is_provisional());
  if (is_renewed_.exchange(true)) return;
  max_hold_.store(max_hold);
  restart_limit();
}

void RenewalPolicy::renew_until(Clock::time_point limit) noexcept {
  assert(spec_.is_replica);
  limit_.store(limit);
  is_renewed_.store(true);
}

}  // namespace memcachedlock::detail
