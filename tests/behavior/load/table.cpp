#include "table.hpp"

#include <fmt/ranges.h>

#include <algorithm>
#include <charconv>
#include <cmath>
#include <optional>
#include <ranges>
#include <set>
#include <utility>

namespace behavior::load {

namespace {

std::string trimmed(std::string_view text) {
  const std::size_t first = text.find_first_not_of(' ');
  if (first == std::string_view::npos) return "";
  return std::string(text.substr(first, text.find_last_not_of(' ') + 1 - first));
}

/// Rounds to two significant digits, but to at most two decimal places.
std::string rounded(double value) {
  const double unit = std::pow(10, std::floor(std::log10(std::max(value, 0.1))) - 1);
  return fmt::format("{:g}", std::round(value / unit) * unit);
}

/// One cell's figures from all runs, in ascending order. The tolerances of all runs count, so a
/// figure that varies more is also allowed to vary more.
class Samples {
 public:
  Samples(std::span<const Line> runs, std::size_t column) {
    for (const Line& run : runs) {
      if (const auto& figure = run.figures.at(column)) figures_.push_back(*figure);
    }
    std::ranges::sort(figures_, {}, &Figure::value);
  }

  [[nodiscard]] std::size_t size() const { return figures_.size(); }
  [[nodiscard]] std::string median() const { return rounded(figures_[figures_.size() / 2].value); }
  [[nodiscard]] bool are_all_above(double stored) const {
    return std::ranges::all_of(figures_, [&](const Figure& run) { return run.lowest > stored; });
  }
  [[nodiscard]] bool are_all_below(double stored) const {
    return std::ranges::all_of(figures_, [&](const Figure& run) { return run.highest < stored; });
  }

 private:
  std::vector<Figure> figures_;
};

std::optional<double> number_in(std::string_view cell) {
  double number = 0;
  if (std::from_chars(cell.data(), cell.data() + cell.size(), number).ec != std::errc())
    return std::nullopt;
  return number;
}

std::string figure_text(std::span<const Line> runs, std::size_t column, const std::string& stored) {
  const Samples samples(runs, column);
  if (samples.size() == 0 || (stored.empty() && samples.size() < runs.size())) return "";

  const std::optional<double> number = number_in(stored);
  const bool is_confirmed =
      number && !samples.are_all_above(*number) && !samples.are_all_below(*number);
  return is_confirmed ? stored : samples.median();
}

std::set<std::string> words_of(std::string_view text) {
  std::set<std::string> words;
  for (const auto word : std::views::split(text, ' ')) words.emplace(std::string_view(word));
  return words;
}

/// A remark is added when all runs have it, and removed when none does.
std::string remarks_text(std::span<const Line> runs, const std::string& stored) {
  std::map<std::string, std::size_t> counts;
  for (const Line& run : runs) {
    for (const std::string& word : words_of(run.remarks.data())) ++counts[word];
  }
  const std::set<std::string> stored_words = words_of(stored);
  std::erase_if(counts, [&](const auto& count) {
    return count.second < runs.size() && !stored_words.contains(count.first);
  });
  return fmt::format("{}", fmt::join(std::views::keys(counts), " "));
}

std::string label_of(std::string_view workload, std::string_view situation,
                     std::string_view group) {
  return fmt::format("{:18} {:18} {:10}", workload, situation, group);
}

std::string line_text(std::string text, const auto& cells, std::string_view remarks) {
  for (const auto& cell : cells) text += fmt::format(" | {:>8}", cell);
  return trimmed(fmt::format("{} | {}", text, remarks)) + "\n";
}

/// The measurements of one line of the table, and the cells that were stored for that line.
struct GroupRuns {
  GroupRuns(const MeasuredRow& measured, std::size_t group, const StoredTable& stored)
      : label(label_of(measured.row.workload->name, measured.row.situation.name(),
                       measured.row.workload->groups[group].name)) {
    for (const std::span<const Line> lines : measured.runs) runs.push_back(lines[group]);
    if (const auto found = stored.find(trimmed(label)); found != stored.end())
      stored_cells = found->second;
    stored_cells.resize(columns.size() + 1);
  }

  std::string label;
  std::vector<Line> runs;
  std::vector<std::string> stored_cells;
};

std::string group_text(const GroupRuns& group) {
  std::vector<std::string> cells;
  for (std::size_t column = 0; column < columns.size(); ++column)
    cells.push_back(figure_text(group.runs, column, group.stored_cells[column]));
  return line_text(group.label, cells, remarks_text(group.runs, group.stored_cells.back()));
}

/// Returns "OLD -> NEW" if every run is worse than the stored figure by more than its tolerance.
std::optional<std::string> deterioration(const GroupRuns& group, std::size_t column) {
  const Samples samples(group.runs, column);
  const std::optional<double> stored = number_in(group.stored_cells[column]);
  if (!stored || samples.size() == 0) return std::nullopt;
  const bool is_worse = columns.at(column).is_higher_better ? samples.are_all_below(*stored)
                                                            : samples.are_all_above(*stored);
  if (!is_worse) return std::nullopt;
  return fmt::format("{} -> {}", group.stored_cells[column], samples.median());
}

}  // namespace

StoredTable read_table(std::istream& text) {
  StoredTable table;
  for (std::string line; std::getline(text, line);) {
    std::vector<std::string> cells;
    for (const auto cell : std::views::split(line, '|'))
      cells.push_back(trimmed(std::string_view(cell)));
    if (!cells.empty()) table[cells.front()].assign(cells.begin() + 1, cells.end());
  }
  return table;
}

std::string to_text(std::span<const MeasuredRow> rows, const StoredTable& stored) {
  std::string text;
  const Workload* previous = nullptr;
  for (const MeasuredRow& measured : rows) {
    const Row& row = measured.row;
    if (std::exchange(previous, row.workload) != row.workload) {
      if (!text.empty()) text += "\n";
      text += line_text(label_of("workload", "situation", "group"),
                        std::views::transform(columns, &Column::name), "remarks");
    }
    for (std::size_t group = 0; group < row.workload->groups.size(); ++group)
      text += group_text(GroupRuns(measured, group, stored));
  }
  return text;
}

std::string list_worse_figures(std::span<const MeasuredRow> rows, const StoredTable& stored) {
  std::string text;
  for (const MeasuredRow& measured : rows) {
    const std::vector<Group>& groups = measured.row.workload->groups;
    for (std::size_t group = 0; group < groups.size(); ++group) {
      const GroupRuns runs(measured, group, stored);
      for (std::size_t column = 0; column < columns.size(); ++column) {
        if (const auto change = deterioration(runs, column))
          text += fmt::format("{} {} {}: {}\n", measured.row.name(), groups[group].name,
                              columns.at(column).name, *change);
      }
    }
  }
  return text;
}

}  // namespace behavior::load
