// Extends a lease that started with a short first lease before application code relies on it
// (PROTOCOL.md, "Rules of growing leases").
#pragma once

#include <memory>
#include <span>
#include <vector>

#include "../lease/key_lease.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// Prepares an owner's lease for the inner hold `inner`. Sends a request only if the lease is too
/// short for that hold. Returns false if the lease is lost, or is provisional and could not be
/// extended. If any other lease could not be extended, throws Unavailable or ServerError, and the
/// lease keeps its old expiry.
[[nodiscard]] bool expose_to(const LockSpec& inner, const std::shared_ptr<KeyLease>& lease);

/// Extends the calling thread's provisional leases before it acquires the fail-closed locks
/// `wanted`. The leases remain provisional. Each extension is tried once, and background renewal
/// takes over if it fails.
void extend_provisional_leases(std::span<const SharedSpec> wanted, const WaitContext& wait);

/// Sorts `leases` by key and extends them to their full length. The caller must have called
/// use_full_length() on their policies. A failed request is ignored, because the acquire can
/// continue without the extension.
void try_to_extend(std::vector<std::shared_ptr<KeyLease>>& leases);

}  // namespace memcachedlock::detail
