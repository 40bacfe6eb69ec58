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

/// Extends widened leases to their whole length, and at least to `least`. Ends as
/// Extension::finish().
bool extend_to_whole(KeyLeases leases, std::chrono::milliseconds least) {
  Extension extension(leases, least, ExtendReason::by_acquire);
  extension.run();
  return extension.finish();
}

}  // namespace

void try_to_extend(std::vector<std::shared_ptr<KeyLease>>& leases) {
  // All threads lock the mutexes of entries in the order of their keys.
  std::ranges::sort(leases, {}, [](const auto& lease) { return lease->spec().key.item(); });
  try {
    (void)extend_to_whole(leases, {});
  } catch (const Error&) {  // the leases run on unchanged
  }
}

bool expose_to(const LockSpec& inner, const std::shared_ptr<KeyLease>& lease) {
  RenewalPolicy& policy = lease->renewal_policy();
  if (!policy.is_too_short_for(inner, lease->remaining())) {
    if (inner.relies_on_lease && policy.is_unexposed()) policy.expose();
    return true;
  }

  // Growth stops first, because the extension would ask for the next short term otherwise.
  policy.use_full_length();
  try {
    const auto least = inner.is_fail_open() ? policy.length() : inner.options.timeout;
    if (!extend_to_whole({&lease, 1}, least)) return false;
  } catch (const std::exception&) {  // no answer, or no memory
    if (policy.is_provisional()) return false;
    throw;
  }

  // Only now, because further soft levels enter a visible lease without a request.
  policy.expose();
  return true;
}

/// Without this, a stall could give a hidden key to a rival that then waits for the strict lock.
/// If the thread entered that key again, the two would wait for each other, although both lock
/// their keys in one order.
void extend_provisional_leases(std::span<const SharedSpec> wanted, const WaitContext& wait) {
  std::vector<std::shared_ptr<KeyLease>> leases = own_provisional_leases();
  std::erase_if(leases, [&](const auto& lease) {  // expose_to() extends these
    return std::ranges::any_of(wanted,
                               [&](const auto& spec) { return spec->is_same_lock(lease->spec()); });
  });
  for (const auto& lease : leases) lease->renewal_policy().use_full_length();

  // An acquire with a time limit must not wait for other servers, so it leaves the request to the
  // next renewal.
  if (!leases.empty() && !wait.deadline) try_to_extend(leases);
}

}  // namespace memcachedlock::detail
