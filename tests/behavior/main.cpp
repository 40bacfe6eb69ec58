// Measures the behavior table. run.sh compares the result with the files in expected/.
#include <fmt/format.h>

#include <cstdlib>

#include "measure.hpp"
#include "pattern.hpp"
#include "rules.hpp"
#include "table.hpp"

namespace behavior {
namespace {

constexpr const char* usage = R"(usage: behavior_table write SEED DIRECTORY EXCEPTIONS
         Write the table to DIRECTORY, and check its rules.
       behavior_table show|trace SEED 'KIND CALL SITUATION'
         Print the rows that match a shell pattern. `trace` also prints their requests.
)";

int write(std::uint64_t seed, const std::string& directory, const std::string& exceptions) {
  std::vector<Row> rows = list_rows();
  measure(rows, seed, /*traces=*/false);
  write_table(rows, directory);
  const std::vector<std::string> problems = check_rules(rows, exceptions);
  for (const std::string& problem : problems) fmt::print("{}\n", problem);
  return problems.empty() ? 0 : 1;
}

int show(std::uint64_t seed, const std::string& pattern, bool traces) {
  std::vector<Row> rows = matching(list_rows(), pattern);
  measure(rows, seed, traces);
  for (const Row& row : rows) fmt::print("{:16} {}", row.kind->name, to_text(row));
  return 0;
}

}  // namespace
}  // namespace behavior

int main(int argc, char** argv) try {
  const std::vector<std::string> words(argv + 1, argv + argc);
  unsetenv("MEMCACHEDLOCK_NOTIFY");
  if (words.size() == 4 && words[0] == "write")
    return behavior::write(std::stoull(words[1]), words[2], words[3]);
  if (words.size() == 3 && (words[0] == "show" || words[0] == "trace"))
    return behavior::show(std::stoull(words[1]), words[2], words[0] == "trace");
  fmt::print(stderr, behavior::usage);
  return 2;
} catch (const std::exception& error) {
  fmt::print(stderr, "behavior_table: {}\n", error.what());
  return 2;
}
