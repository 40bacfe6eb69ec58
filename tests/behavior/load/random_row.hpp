// Generates workloads that nobody has tuned the library for.
#pragma once

#include <cstdint>
#include <string>

#include "catalog.hpp"

namespace behavior::load {

/// Returns the row "random_NUMBER", which depends only on its number. The row stays valid until the
/// process exits.
[[nodiscard]] Row random_row(std::uint64_t number);

/// Returns the settings of a row's workload as comment lines.
[[nodiscard]] std::string describe(const Workload& workload);

}  // namespace behavior::load
