// The blows of a plan: what is done to processes, servers and the network.
#pragma once

#include <span>

#include "workload/world.hpp"

namespace workload {

/// Deals blows at random times until the plan's length has passed, and then ends all faults.
/// `processes` are the present ones of the services, null between two of them.
void deal_blows(World& world, std::span<const sim::Process* const> processes);

}  // namespace workload
