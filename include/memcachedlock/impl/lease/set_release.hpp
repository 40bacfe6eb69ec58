// Carries out the plan (rules/release_plan.hpp) for releasing the keys of a set at one server.
#pragma once

#include <span>

#include "single_lease.hpp"

namespace memcachedlock::detail {

/// Releases the keys in batches, or releases the only contended key before any that would delay it.
/// The caller individually releases or hands off each key that is left without an outcome.
void release_set(std::span<ReleaseCall> calls, Await await) noexcept;

}  // namespace memcachedlock::detail
