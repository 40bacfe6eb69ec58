// Watches the holders of the keys and replicas that a waiter needs next.
#pragma once

#include <span>

#include "../waiting/lock_spec.hpp"

namespace memcachedlock::detail {

/// Reads the records behind the one that an acquire waits for, once and in the background. A dead
/// holder of them all then costs one lease, and not one for each (waiting/sightings.hpp). `keys`
/// begin with the key of the wait. Only the next Server::max_locks records are read.
void look_ahead(std::span<const SharedSpec> keys) noexcept;

}  // namespace memcachedlock::detail
