// Decides in which order, and in which requests, the keys of a set at one server are released.
#pragma once

#include <span>

#include "single_lease.hpp"

namespace memcachedlock::detail {

/// Releases the contended keys first or together, so that their waiters do not wait for each
/// other's round trips. The caller individually releases each key that is left without an outcome.
void release_set(std::span<ReleaseCall> calls, Await await) noexcept;

}  // namespace memcachedlock::detail
