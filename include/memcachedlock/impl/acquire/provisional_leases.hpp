// Extends a lease that began short, before code comes to rely on it (PROTOCOL.md, "Rules of growing
// leases").
#pragma once

#include <memory>
#include <span>
#include <vector>

#include "../lease/key_lease.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// Prepares an owner's lease for another level. Makes a request only if the lease is too short for
/// that level. Returns false if the lease is lost, or is hidden and was not extended. Throws
/// Unavailable or ServerError if a visible lease was not extended, which then runs on.
[[nodiscard]] bool expose_to(const LockSpec& inner, const std::shared_ptr<KeyLease>& lease);

/// Extends the hidden leases of the calling thread, before it takes the strict locks `wanted`. They
/// stay hidden. Each is tried once, and a failure is left to its renewals.
void extend_provisional_leases(std::span<const SharedSpec> wanted, const WaitContext& wait);

/// Sorts the widened `leases` by key and extends them to their whole length. Ignores a failed
/// request, because the acquire can continue without the extension.
void try_to_extend(std::vector<std::shared_ptr<KeyLease>>& leases);

}  // namespace memcachedlock::detail
