#include "table.hpp"

#include <fmt/format.h>

#include <fstream>
#include <map>

#include "world.hpp"

namespace behavior {

namespace {

constexpr int situation_width = 28;
constexpr int cell_width = 22;

std::string cost_text(const Cost& cost) {
  const sim::Time rest = cost.time - cost.timeouts * network_timeout;
  const auto round_trips = (rest + round_trip / 4) / round_trip;
  if (cost.timeouts == 0) return std::to_string(round_trips);
  if (round_trips == 0) return fmt::format("{}T", cost.timeouts);
  return fmt::format("{}T+{}", cost.timeouts, round_trips);
}

/// Returns the largest power of ten that does not exceed `count`.
long magnitude(long count) { return count < 10 ? 1 : 10 * magnitude(count / 10); }

/// Holders react to a restart or flush after a random delay, so the table shows only a bound for
/// the time of their calls, and no number that includes their reaction.
std::string to_text(const Row& row, std::size_t column) {
  const Cell& cell = row.cells[column];
  const bool is_wiped = row.has(Fault::Effect::wipes_one);
  const bool is_jittered = is_wiped && row.call->phase != Phase::acquiring;
  const sim::Time bound = 2s + 5 * round_trip * sizes[column];
  const auto show = [&](const Cost& cost) {
    const bool is_bounded = is_jittered && cost.time >= round_trip && cost.time < bound;
    return is_bounded ? fmt::format("<{}", bound / round_trip) : cost_text(cost);
  };

  std::string text = cell.result + " " + show(cell.cost);
  if (cell.handoff) text += " next:" + show(*cell.handoff);
  if (cell.commands >= 10 && !is_wiped) text += fmt::format(" c{}", magnitude(cell.commands));
  if (cell.threads >= 10 && !is_jittered) text += fmt::format(" t{}", magnitude(cell.threads));
  if (cell.locked_keys > 0) text += fmt::format(" locked:{}", cell.locked_keys);
  for (const std::string& warning : cell.warnings) text += " !" + warning;
  return text;
}

std::string join_columns(const std::string& label, const std::vector<std::string>& columns) {
  std::string line = label;
  for (const std::string& column : columns) line += fmt::format(" | {:{}}", column, cell_width);
  line.erase(line.find_last_not_of(' ') + 1);
  return line + "\n";
}

std::string label(const std::string& call, const std::string& situation) {
  return fmt::format("{:13} {:{}}", call, situation, situation_width);
}

std::string heading() {
  std::vector<std::string> columns;
  for (const int size : sizes)
    columns.push_back(fmt::format("{} key{}", size, size > 1 ? "s" : ""));
  return join_columns(label("call", "situation"), columns);
}

using Rows = std::vector<const Row*>;

/// Returns the names of the calls, contexts and faults that occur in the rows.
std::set<std::string> names_in(const Rows& rows) {
  std::set<std::string> names;
  for (const Row* const row : rows) {
    names.insert({row->call->name, row->context->name});
    if (row->fault != nullptr) names.insert(row->fault->name);
  }
  return names;
}

/// The file names what only the base has, because a missing row would otherwise look the same as
/// one that equals the base's.
std::string file_text(const Kind& kind, const Rows& rows, const Rows& base_rows) {
  std::string text = fmt::format("base: {}\n", kind.base.empty() ? "none" : kind.base);
  const std::set<std::string> own_names = names_in(rows);
  for (const std::string& name : names_in(base_rows)) {
    if (!own_names.contains(name)) text += fmt::format("without: {}\n", name);
  }

  std::set<std::string> base_lines;
  for (const Row* const row : base_rows) base_lines.insert(to_text(*row));
  const Call* previous_call = nullptr;
  for (const Row* const row : rows) {
    const std::string line = to_text(*row);
    if (base_lines.contains(line)) continue;
    if (std::exchange(previous_call, row->call) != row->call) text += "\n" + heading();
    text += line;
  }
  return text;
}

}  // namespace

std::string to_text(const Row& row) {
  std::vector<std::string> columns;
  for (std::size_t column = 0; column < row.cells.size(); ++column)
    columns.push_back(to_text(row, column));
  return join_columns(label(row.call->name, row.situation()), columns);
}

void write_table(std::span<const Row> rows, const std::filesystem::path& directory) {
  std::map<std::string, std::string> files;
  std::map<std::string, Rows> by_kind{{"", {}}};
  std::set<std::string> messages;
  for (const Row& row : rows) {
    by_kind[row.kind->name].push_back(&row);
    for (const Cell& cell : row.cells) messages.insert(cell.messages.begin(), cell.messages.end());
  }
  for (const Kind& kind : kinds())
    files[kind.name] = file_text(kind, by_kind.at(kind.name), by_kind.at(kind.base));
  for (const std::string& message : messages) files["messages"] += message + "\n";

  for (const auto& [name, text] : files) {
    std::ofstream file(directory / (name + ".txt"));
    file.exceptions(std::ios::failbit | std::ios::badbit);
    file << text << std::flush;
  }
}

}  // namespace behavior
