// Measures the load table. ../run.sh compares the result with ../expected/load.txt, and
// ../compare.sh compares it with the result of another release.
#include <fmt/format.h>

#include <array>
#include <cstdlib>
#include <fstream>
#include <ranges>
#include <stdexcept>

#include "behavior/pattern.hpp"
#include "random_row.hpp"
#include "table.hpp"

namespace behavior::load {
namespace {

constexpr const char* usage = R"(usage: load_table update SEED FILE
         Print the table from three runs per row, keeping the figures of FILE that they confirm.
       load_table show|trace SEEDS ROW...
         Print the median figures of some rows. `trace` also prints their requests.
       load_table worse SEEDS FILE ROW...
         Print the figures that are worse than those of FILE, which `show` has printed.
SEEDS are separated by commas. ROW is random_NUMBER, or a shell pattern for 'WORKLOAD SITUATION'.
)";

std::vector<std::uint64_t> parse_seeds(std::string_view text) {
  std::vector<std::uint64_t> seeds;
  for (const auto seed : std::views::split(text, ','))
    seeds.push_back(std::stoull(std::string(std::from_range, seed)));
  return seeds;
}

std::vector<Row> select_rows(std::span<const std::string> names) {
  constexpr std::string_view random_prefix = "random_";
  std::vector<Row> rows;
  for (const std::string& name : names) {
    if (name.starts_with(random_prefix)) {
      rows.push_back(random_row(std::stoull(name.substr(random_prefix.size()))));
    } else {
      rows.append_range(matching(list_rows(), name));
    }
  }
  return rows;
}

void update(std::uint64_t seed, const std::string& path) {
  std::ifstream file(path);  // Without the file, all figures are new.
  const StoredTable stored = read_table(file);
  const std::array seeds{seed, seed + 1'000, seed + 2'000};
  fmt::print("{}", to_text(measure(list_rows(), seeds, /*traces=*/false), stored));
}

void show(std::span<const std::uint64_t> seeds, std::span<const Row> rows, bool traces) {
  if (rows.size() == 1) fmt::print("{}", describe(*rows.front().workload));
  fmt::print("{}", to_text(measure(rows, seeds, traces), {}));
}

void show_worse(std::span<const std::uint64_t> seeds, const std::string& path,
                std::span<const Row> rows) {
  std::ifstream file(path);
  if (!file) throw std::runtime_error("cannot read " + path);
  fmt::print("{}", list_worse_figures(measure(rows, seeds, /*traces=*/false), read_table(file)));
}

/// Returns false if the arguments match no command.
bool run_command(std::span<const std::string> words) {
  if (words.size() == 3 && words[0] == "update") {
    update(std::stoull(words[1]), words[2]);
  } else if (words.size() >= 3 && (words[0] == "show" || words[0] == "trace")) {
    show(parse_seeds(words[1]), select_rows(words.subspan(2)), words[0] == "trace");
  } else if (words.size() >= 4 && words[0] == "worse") {
    show_worse(parse_seeds(words[1]), words[2], select_rows(words.subspan(3)));
  } else {
    return false;
  }
  return true;
}

}  // namespace
}  // namespace behavior::load

int main(int argc, char** argv) try {
  unsetenv("MEMCACHEDLOCK_NOTIFY");
  if (behavior::load::run_command(std::vector<std::string>(argv + 1, argv + argc))) return 0;
  fmt::print(stderr, behavior::load::usage);
  return 2;
} catch (const std::exception& error) {
  fmt::print(stderr, "load_table: {}\n", error.what());
  return 2;
}
