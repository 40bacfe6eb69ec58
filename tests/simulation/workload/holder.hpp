// The work under a lock, whichever kind of lock it is.
#pragma once

#include <functional>
#include <memcachedlock/lease.hpp>
#include <stop_token>

#include "workload/world.hpp"

namespace workload {

/// Works for a random time, or until the lease is over or `stop` is requested, and calls `extend`
/// now and then. Checks that a loss has a cause, and that `stop` reports it in time. Returns
/// whether the lock was held at all.
bool work_under(World& world, Attempt& hold, const memcachedlock::Lease& lease,
                const std::stop_token& stop, const std::function<void()>& extend = nullptr);

}  // namespace workload
