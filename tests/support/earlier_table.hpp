// The fence tables that earlier versions of the library created and filled.
#pragma once

#include <fstream>
#include <iterator>
#include <string>
#include <vector>

/// The SQL statements that create the table. `database` is "sqlite" or "postgres".
inline std::string earlier_table(const std::string& version, const std::string& database) {
  std::ifstream file(MEMCACHEDLOCK_COMPATIBILITY "/" + version + "/fence_" + database + ".sql");
  return {std::istreambuf_iterator<char>(file), {}};
}

/// The keys that have a token in that table.
inline std::vector<std::string> keys_of_earlier_table(const std::string& version) {
  if (version == "e2fcf34") return {"page", "Straße/1"};
  return {"page", "reports/daily", "Straße/1", R"(C:\pages)"};
}
