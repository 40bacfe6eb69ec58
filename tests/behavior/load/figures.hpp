// Derives the figures of the table, and their tolerances, from a tally.
#pragma once

#include <array>
#include <optional>
#include <string_view>
#include <vector>

#include "tally.hpp"

namespace behavior::load {

/// A measured value, and the range of stored values that it confirms.
struct Figure {
  double value;
  double lowest;
  double highest;
};

constexpr auto column_names =
    std::to_array<std::string_view>({"calls/s", "mean ms", "p99 ms", "left s", "errors", "overlap",
                                     "unlocked", "req/call", "polled%"});

/// The line of one group. It holds no pointers, so that a child process can return it.
struct Line {
  std::array<std::optional<Figure>, column_names.size()> figures;
  std::array<char, 200> remarks;  ///< The names of the errors and warnings, null-terminated.
};

/// Returns one line per group. The first line also has the figures of the whole row.
[[nodiscard]] std::vector<Line> lines_of(const Tally& tally);

}  // namespace behavior::load
