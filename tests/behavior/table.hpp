// Writes the table as text. README.md explains the notation.
#pragma once

#include <filesystem>
#include <span>
#include <string>

#include "row.hpp"

namespace behavior {

[[nodiscard]] std::string to_text(const Row& row);

/// Writes one file per kind of lock, and `messages.txt`.
void write_table(std::span<const Row> rows, const std::filesystem::path& directory);

}  // namespace behavior
