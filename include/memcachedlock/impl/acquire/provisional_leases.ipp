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

void try_to_extend(std::vector<std::shared_ptr<KeyLease>>& leases) {
  // Every thread locks entry mutexes in key order, which prevents deadlock.
  std::ranges::sort(leases, {}, [](const auto& lease) { return lease->spec().key.item(); });
  try {
    (void)extend_to_full_length(leases, {});
  } catch (const Error&) {
    // The leases keep their previous expiry.
  }
}

bool expose_to(const LockSpec& inner, const std::shared_ptr<KeyLease>& lease) {
  RenewalPolicy& policy = lease->renewal_policy();
  if (!policy.is_too_short_for(inner, lease->remaining())) {
    if (inner.relies_on_lease && policy.is_unexposed()) policy.expose();
    return true;
  }

  // Stop the lease's growth first. Otherwise the extension would request only the next short term.
  policy.use_full_length();
  try {
    const auto min_length = inner.is_fail_open() ? policy.length() : inner.options.timeout;
    if (!extend_to_full_length({&lease, 1}, min_length)) return false;
  } catch (const std::exception&) {
    // The request failed or memory ran out.
    if (policy.is_provisional()) return false;
    throw;
  }

  // Expose the lease only after the extension has succeeded, because later fail-open holds reenter
  // an exposed lease without sending a request.
  policy.expose();
  return true;
}

/// Without this extension, a stall could let a provisional lease expire, and a competitor could
/// take its key and then wait for the fail-closed lock. If this thread then reentered that key, the
/// two would deadlock even though both lock their keys in the same order.
void extend_provisional_leases(std::span<const SharedSpec> wanted, const WaitContext& wait) {
  std::vector<std::shared_ptr<KeyLease>> leases = own_provisional_leases();
  std::erase_if(leases, [&](const auto& lease) {
    // Leases that are about to be reentered are extended by expose_to() instead.
    return std::ranges::any_of(wanted,
                               [&](const auto& spec) { return spec->is_same_lock(lease->spec()); });
  });
  for (const auto& lease : leases) lease->renewal_policy().use_full_length();

  // An acquire with a wait timeout must not block on other servers, so it leaves the extension to
  // the next background renewal.
  if (!leases.empty() && !wait.deadline) try_to_extend(leases);
}

}  // namespace memcachedlock::detail
