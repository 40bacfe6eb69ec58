#include "provisional_leases.hpp"

#include <algorithm>
#include <chrono>
#include <exception>
#include <vector>

#include "../lease/extension.hpp"
#include "memcachedlock/error.hpp"
#include "self_wait.hpp"

namespace memcachedlock::detail {

namespace {

/// Extends the leases to their full length, or to the given minimum if that is longer. Requires a
/// prior use_full_length(). Returns and throws as Extension::finish() does.
bool extend_to_full_length(KeyLeases leases, std::chrono::milliseconds min_length) {
  Extension extension(leases, min_length, ExtendReason::by_acquire);
  extension.run();
  return extension.finish();
}

}  // namespace

void try_extend_to_full_length(std::vector<std::shared_ptr<KeyLease>>& leases) {
  // Extending locks a mutex for each lease. All threads lock these mutexes in key order, which
  // prevents deadlock.
  std::ranges::sort(leases, {}, [](const auto& lease) { return lease->spec().key.item(); });
  try {
    (void)extend_to_full_length(leases, {});
  } catch (const Error&) {
    // The leases keep their previous expiry.
  }
}

bool prepare_lease_for_reentry(const LockSpec& nested_spec,
                               const std::shared_ptr<KeyLease>& lease) {
  RenewalPolicy& policy = lease->renewal_policy();
  if (!policy.is_too_short_for(nested_spec, lease->remaining())) {
    if (nested_spec.exposes_lease && policy.is_unexposed()) policy.expose();
    return true;
  }

  // Switch the lease to its full duration first. A lease that started short otherwise grows in
  // steps, and the extension would request only the next step.
  policy.use_full_length();
  try {
    const auto min_length =
        nested_spec.is_fail_open() ? policy.length() : nested_spec.options.timeout;
    if (!extend_to_full_length({&lease, 1}, min_length)) return false;
  } catch (const std::exception&) {
    // The request failed or memory ran out.
    if (policy.is_provisional()) return false;
    throw;
  }

  // Mark the lease as exposed only after the extension has succeeded, because later fail-open
  // acquires assume that an exposed lease is long enough, and reenter it without a request.
  policy.expose();
  return true;
}

/// Without this extension, a provisional lease on key A could expire while this thread stalls.
/// Another client could then take A and wait for the fail-closed lock B, which this thread holds.
/// If this thread then tried to reenter A, the two would deadlock even though both lock A before B.
void extend_provisional_leases(std::span<const SharedSpec> wanted_locks, const WaitContext& wait) {
  std::vector<std::shared_ptr<KeyLease>> leases = own_provisional_leases();
  std::erase_if(leases, [&](const auto& lease) {
    // Leases that are about to be reentered are extended by prepare_lease_for_reentry() instead.
    return std::ranges::any_of(wanted_locks,
                               [&](const auto& spec) { return spec->is_same_lock(lease->spec()); });
  });
  for (const auto& lease : leases) lease->renewal_policy().use_full_length();

  // The leases may be on other servers, and a request to a slow one could exceed the wait timeout.
  // An acquire that has a timeout therefore leaves the extension to the next background renewal.
  if (!leases.empty() && !wait.deadline) try_extend_to_full_length(leases);
}

}  // namespace memcachedlock::detail
