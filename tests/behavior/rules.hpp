// The rules that hold across all cells, so that rewriting the table cannot hide a fault.
#pragma once

#include <filesystem>
#include <span>
#include <string>
#include <vector>

#include "row.hpp"

namespace behavior {

/// Returns a line for each row that breaks a rule without being listed in the file `exceptions`,
/// and for each exception that no row needs. `rows` must be the whole table.
[[nodiscard]] std::vector<std::string> check_rules(std::span<const Row> rows,
                                                   const std::filesystem::path& exceptions);

}  // namespace behavior
