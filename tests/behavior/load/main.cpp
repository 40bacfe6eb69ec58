// Measures the load table. ../run.sh compares the result with ../expected/load.txt.
#include <fmt/format.h>

#include <array>
#include <cstdlib>
#include <fstream>

#include "behavior/pattern.hpp"
#include "table.hpp"

namespace behavior::load {
namespace {

constexpr const char* usage = R"(usage: load_table update SEED FILE
         Print the table from three runs per row, keeping the figures of FILE that they confirm.
       load_table show|trace SEED 'WORKLOAD SITUATION'
         Print one run of the rows that match a shell pattern. `trace` also prints their requests.
)";

void update(std::uint64_t seed, const std::string& path) {
  std::ifstream file(path);  // Without the file, all figures are new.
  const StoredTable stored = read_table(file);
  const std::array seeds{seed, seed + 1'000, seed + 2'000};
  fmt::print("{}", to_text(measure(list_rows(), seeds, /*traces=*/false), stored));
}

void show(std::uint64_t seed, const std::string& pattern, bool traces) {
  fmt::print("{}", to_text(measure(matching(list_rows(), pattern), {&seed, 1}, traces), {}));
}

}  // namespace
}  // namespace behavior::load

int main(int argc, char** argv) try {
  const std::vector<std::string> words(argv + 1, argv + argc);
  unsetenv("MEMCACHEDLOCK_NOTIFY");
  if (words.size() == 3 && words[0] == "update") {
    behavior::load::update(std::stoull(words[1]), words[2]);
  } else if (words.size() == 3 && (words[0] == "show" || words[0] == "trace")) {
    behavior::load::show(std::stoull(words[1]), words[2], words[0] == "trace");
  } else {
    fmt::print(stderr, behavior::load::usage);
    return 2;
  }
  return 0;
} catch (const std::exception& error) {
  fmt::print(stderr, "load_table: {}\n", error.what());
  return 2;
}
