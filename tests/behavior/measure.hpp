// Runs the cells of the table in the simulator.
#pragma once

#include <cstdint>
#include <vector>

#include "row.hpp"

namespace behavior {

/// Returns all rows of the table, without their cells.
[[nodiscard]] std::vector<Row> list_rows();

/// Fills in the cells, using all processor cores. `traces` prints the requests of each cell,
/// without those that set up its World. Throws std::runtime_error if a cell crashes or hangs.
void measure(std::vector<Row>& rows, std::uint64_t seed, bool traces);

}  // namespace behavior
