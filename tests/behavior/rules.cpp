#include "rules.hpp"

#include <fmt/format.h>
#include <fnmatch.h>

#include <algorithm>
#include <fstream>
#include <sstream>
#include <stdexcept>

#include "world.hpp"

namespace behavior {

namespace {

/// One cell, and the cell of the same call, context and size with healthy servers.
struct Comparison {
  const Row& row;
  std::size_t column;
  const Cell& cell;
  const Cell& healthy;
};

using enum Fault::Effect;

/// Compares the cell with the one to its left. A batch holds at least 32 keys, so half a round trip
/// per added key is far beyond its cost.
bool grows_per_key(const Comparison& one) {
  const Row& row = one.row;
  if (one.column == 0 || row.has(hangs_all)) return false;

  // A larger set may reach further servers and replicas, and one of those servers may hang.
  const int further_round_trips = row.kind->options.majority                          ? 18
                                  : row.kind->deployment == Deployment::three_servers ? 6
                                                                                      : 2;
  sim::Time before = row.cells[one.column - 1].cost.time;
  if (row.has(hangs_one) && before < network_timeout) before += network_timeout;
  const int added_keys = sizes[one.column] - sizes[one.column - 1];
  const int allowed = (added_keys / 2 + further_round_trips) * row.call->lock_objects;
  const sim::Time unit = row.has(slows_one) ? slow_round_trip : round_trip;
  return added_keys > 1 && (one.cell.cost.time - before) / unit > allowed;
}

bool waits_for_several_timeouts(const Comparison& one) {
  return one.row.has(hangs_one) &&
         one.cell.cost.time - one.healthy.cost.time > network_timeout * 3 / 2;
}

bool fails_with_a_quorum(const Comparison& one) {
  static const std::set<std::string> successes{"held", "ran",      "ran_1x",
                                               "led",  "extended", "released"};
  const bool has_quorum = !one.row.has(hangs_all);
  return one.row.kind->options.majority && has_quorum && successes.contains(one.healthy.result) &&
         one.cell.result != one.healthy.result;
}

bool stays_locked(const Comparison& one) { return one.cell.locked_keys > 0; }

bool warns_needlessly(const Comparison& one) {
  return one.row.fault == nullptr && one.row.context->health == Context::Health::healthy &&
         !one.cell.warnings.empty();
}

struct Rule {
  std::string_view name;
  bool (*is_broken)(const Comparison&);
};
constexpr std::array<Rule, 5> rules{{{"per_key", grows_per_key},
                                     {"timeouts", waits_for_several_timeouts},
                                     {"quorum", fails_with_a_quorum},
                                     {"locked", stays_locked},
                                     {"warning", warns_needlessly}}};

struct Exception {
  std::string pattern;  ///< Matches `RULE KIND CALL SITUATION`.
  bool is_used = false;
};

std::vector<Exception> read_exceptions(const std::filesystem::path& path) {
  std::ifstream file(path);
  if (!file) throw std::runtime_error("cannot read " + path.string());
  std::vector<Exception> exceptions;
  for (std::string line; std::getline(file, line);) {
    if (line.empty() || line.starts_with('#')) continue;
    std::istringstream words(line);
    std::string pattern;
    for (std::string word; words >> word;) pattern += (pattern.empty() ? "" : " ") + word;
    exceptions.push_back({pattern});
  }
  return exceptions;
}

bool is_excused(const std::string& violation, std::vector<Exception>& exceptions) {
  const auto found = std::ranges::find_if(exceptions, [&](const Exception& exception) {
    return fnmatch(exception.pattern.c_str(), violation.c_str(), FNM_EXTMATCH) == 0;
  });
  if (found != exceptions.end()) found->is_used = true;
  return found != exceptions.end();
}

}  // namespace

std::vector<std::string> check_rules(std::span<const Row> rows,
                                     const std::filesystem::path& exceptions) {
  std::vector<Exception> listed = read_exceptions(exceptions);
  std::vector<std::string> problems;
  // The rows of a context begin with the one that has no fault.
  const Row* healthy = rows.data();
  for (const Row& row : rows) {
    if (row.fault == nullptr) healthy = &row;
    for (const Rule& rule : rules) {
      bool is_broken = false;
      for (std::size_t column = 0; column < row.cells.size(); ++column)
        is_broken |= rule.is_broken({row, column, row.cells[column], healthy->cells[column]});
      const std::string violation = fmt::format("{} {}", rule.name, row.name());
      if (is_broken && !is_excused(violation, listed))
        problems.push_back("broken rule: " + violation);
    }
  }
  for (const Exception& exception : listed) {
    if (!exception.is_used) problems.push_back("unused exception: " + exception.pattern);
  }
  return problems;
}

}  // namespace behavior
