// Checks of what an acquire, an extension and a release report, in a thread or on an event loop.
#pragma once

#include <functional>
#include <memcachedlock/lease.hpp>

#include "workload/world.hpp"

namespace workload {

/// Fails the run if an acquire has just returned with a lease that is over.
void check_acquired(const World& world, const Attempt& hold, const memcachedlock::Lease& lease);

/// Each of these makes the call, and fails the run if its result is false to the facts.
void check_extend(const World& world, const Attempt& hold, const memcachedlock::Lease& lease,
                  const std::function<bool()>& extend);
void check_release(const World& world, const Attempt& hold, const memcachedlock::Lease& lease,
                   const std::function<memcachedlock::Release()>& release);
/// To be called when a wrapper has thrown LeaseLost.
void check_lease_lost(const World& world, const Attempt& hold);

}  // namespace workload
