// The promise that an outage ends soon after its fault.
#pragma once

#include "workload/world.hpp"

namespace workload {

/// Returns from when no fault delays or fails a request any more, or `never`.
[[nodiscard]] sim::Time quiet_since(const World& world);

/// Fails the run if a free key has been refused, since then, for longer than its own options allow.
void check_recovery(const World& world);

}  // namespace workload
