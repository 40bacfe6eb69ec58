// Measures the rows of the load table, with each run in a process of its own.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "catalog.hpp"
#include "figures.hpp"

namespace behavior::load {

struct MeasuredRow {
  Row row;
  std::vector<std::span<const Line>> runs;  ///< One per seed, each with one line per group.
};

/// Runs each row once per seed, using all processor cores. `traces` prints the requests of each
/// row. Throws std::runtime_error if a row crashes or hangs.
[[nodiscard]] std::vector<MeasuredRow> measure(std::span<const Row> rows,
                                               std::span<const std::uint64_t> seeds, bool traces);

}  // namespace behavior::load
