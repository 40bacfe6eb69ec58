// Selects the rows of a table by name.
#pragma once

#include <fnmatch.h>

#include <stdexcept>
#include <string>
#include <vector>

namespace behavior {

/// Returns the rows whose name() matches a shell pattern. Throws std::runtime_error if none does.
template <class AnyRow>
[[nodiscard]] std::vector<AnyRow> matching(std::vector<AnyRow> rows, const std::string& pattern) {
  std::erase_if(rows, [&](const AnyRow& row) {
    return fnmatch(pattern.c_str(), row.name().c_str(), FNM_EXTMATCH) != 0;
  });
  if (rows.empty()) throw std::runtime_error("no row matches \"" + pattern + "\"");
  return rows;
}

}  // namespace behavior
