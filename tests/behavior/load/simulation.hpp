// Simulates the servers and processes of one row.
#pragma once

#include <cstdint>

#include "catalog.hpp"
#include "tally.hpp"

namespace behavior::load {

/// A process can run only one simulation, so call this function in a child process.
[[nodiscard]] Tally simulate(const Row& row, std::uint64_t seed);

}  // namespace behavior::load
