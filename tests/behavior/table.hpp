// Writes the table as text. README.md explains the notation.
#pragma once

#include <filesystem>
#include <span>
#include <string>

#include "row.hpp"

namespace behavior {

[[nodiscard]] std::string to_text(const Row& row);

/// Writes `messages.txt`, and for each kind of lock a file with the rows that differ from its base.
void write_table(std::span<const Row> rows, const std::filesystem::path& directory);

}  // namespace behavior
