// The text of the load table.
#pragma once

#include <istream>
#include <map>
#include <span>
#include <string>
#include <vector>

#include "measure.hpp"

namespace behavior::load {

/// The cells of each line of an earlier table, by the line's label.
using StoredTable = std::map<std::string, std::vector<std::string>>;

[[nodiscard]] StoredTable read_table(std::istream& text);

/// Repeats each stored cell that the runs confirm, so that a diff shows only significant changes.
[[nodiscard]] std::string to_text(std::span<const MeasuredRow> rows, const StoredTable& stored);

/// Returns a line "WORKLOAD SITUATION GROUP COLUMN: OLD -> NEW" for each stored figure that is
/// significantly better than those of all runs.
[[nodiscard]] std::string list_worse_figures(std::span<const MeasuredRow> rows,
                                             const StoredTable& stored);

}  // namespace behavior::load
