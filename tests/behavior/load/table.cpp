#include "table.hpp"

#include <fmt/ranges.h>

#include <algorithm>
#include <charconv>
#include <cmath>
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

/// The tolerances of all runs count, so a figure that varies more is also allowed to vary more.
std::string figure_text(std::span<const Line> runs, std::size_t column, const std::string& stored) {
  std::vector<Figure> figures;
  for (const Line& run : runs) {
    if (const auto& figure = run.figures.at(column)) figures.push_back(*figure);
  }
  if (figures.empty() || (stored.empty() && figures.size() < runs.size())) return "";

  double number = 0;
  const bool is_confirmed =
      std::from_chars(stored.data(), stored.data() + stored.size(), number).ec == std::errc() &&
      number >= std::ranges::min(figures, {}, &Figure::lowest).lowest &&
      number <= std::ranges::max(figures, {}, &Figure::highest).highest;
  if (is_confirmed) return stored;
  std::ranges::sort(figures, {}, &Figure::value);
  return rounded(figures[figures.size() / 2].value);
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

std::string group_text(const MeasuredRow& measured, std::size_t group, const StoredTable& stored) {
  const auto& [workload, situation] = measured.row;
  const std::string label =
      label_of(workload->name, situation.name(), workload->groups[group].name);
  std::vector<Line> runs;
  for (const std::span<const Line> lines : measured.runs) runs.push_back(lines[group]);

  std::vector<std::string> stored_cells;
  if (const auto found = stored.find(trimmed(label)); found != stored.end())
    stored_cells = found->second;
  stored_cells.resize(column_names.size() + 1);
  std::vector<std::string> cells;
  for (std::size_t column = 0; column < column_names.size(); ++column)
    cells.push_back(figure_text(runs, column, stored_cells[column]));
  return line_text(label, cells, remarks_text(runs, stored_cells.back()));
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
      text += line_text(label_of("workload", "situation", "group"), column_names, "remarks");
    }
    for (std::size_t group = 0; group < row.workload->groups.size(); ++group)
      text += group_text(measured, group, stored);
  }
  return text;
}

}  // namespace behavior::load
