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

struct Column {
  std::string_view name;
  bool is_higher_better = false;
};

constexpr auto columns = std::to_array<Column>({{"calls/s", true},
                                                {"mean ms"},
                                                {"p99 ms"},
                                                {"max ms"},
                                                {"left s", true},
                                                {"errors"},
                                                {"overlap"},
                                                {"unlocked"},
                                                {"req/call"},
                                                {"B/call"},
                                                {"polled%"}});

/// The line of one group. It holds no pointers, so that a child process can return it.
struct Line {
  std::array<std::optional<Figure>, columns.size()> figures;
  std::array<char, 200> remarks;  ///< The names of the errors and warnings, null-terminated.
};

/// Returns one line per group. The first line also has the figures of the whole row.
[[nodiscard]] std::vector<Line> lines_of(const Tally& tally);

}  // namespace behavior::load
