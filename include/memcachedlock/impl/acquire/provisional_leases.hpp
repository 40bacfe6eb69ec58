// Extends a provisional lease (spec/renewal_policy.hpp) to its full duration before it is exposed.
// See PROTOCOL.md, "Rules of reentry".
#pragma once

#include <memory>
#include <span>
#include <vector>

#include "../lease/key_lease.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// Prepares the owner's lease for reentry by a nested acquire with `nested_spec`, extending the
/// lease if it is too short. Returns false if the lease is lost, or if it is provisional and the
/// extension fails. If the extension of any other lease fails, throws Unavailable or ServerError,
/// and the lease keeps its old expiry.
[[nodiscard]] bool prepare_lease_for_reentry(const LockSpec& nested_spec,
                                             const std::shared_ptr<KeyLease>& lease);

/// Extends the calling thread's short provisional leases to their full duration before the thread
/// acquires the fail-closed locks `wanted_locks`. Application code does not see the leases, so they
/// remain provisional. Each extension is tried once, and background renewal takes over if it fails.
/// A lost lease is not reacquired, because its new holder may be waiting for a database row that
/// this thread has locked.
void extend_provisional_leases(std::span<const SharedSpec> wanted_locks, const WaitContext& wait);

/// Sorts `leases` by key and extends them to their full length. The caller must have called
/// use_full_length() on their policies. A failed request is ignored, because the acquire can
/// continue without the extension.
void try_extend_to_full_length(std::vector<std::shared_ptr<KeyLease>>& leases);

}  // namespace memcachedlock::detail
