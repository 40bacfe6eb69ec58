#include "figures.hpp"

#include <fmt/ranges.h>

#include <algorithm>
#include <functional>
#include <span>

namespace behavior::load {

namespace {

/// Confirms the values that differ from `value` by at most a factor plus a margin.
Figure within(double value, double factor, double margin) {
  return {value, value / factor - margin, value * factor + margin};
}

/// Whether something happens at all is exact, whereas its frequency depends on the event order.
Figure incident_count(std::int64_t count) {
  if (count == 0) return {0, 0, 0};
  Figure figure = within(static_cast<double>(count), 2, 5);
  figure.lowest = std::max(figure.lowest, 1.0);
  return figure;
}

double in_milliseconds(sim::Time time) { return 1'000 * sim::in_seconds(time); }

Figure throughput(const GroupTally& group, sim::Time duration) {
  const double one_call = 1 / sim::in_seconds(duration);
  return within(static_cast<double>(group.completed_calls) * one_call, 1.15, one_call);
}

std::optional<Figure> mean_latency(std::span<const sim::Time> latencies) {
  if (latencies.empty()) return std::nullopt;
  const sim::Time sum = std::ranges::fold_left(latencies, sim::Time{}, std::plus());
  return within(in_milliseconds(sum / std::ssize(latencies)), 1.3, 1);
}

/// A percentile jumps if it lies between a cluster of fast calls and one of slow calls, so the
/// tolerance extends to the neighboring percentiles.
std::optional<Figure> tail_latency(std::vector<sim::Time> latencies) {
  if (latencies.empty()) return std::nullopt;
  std::ranges::sort(latencies);
  const auto at = [&](std::size_t per_mille) {
    return within(in_milliseconds(latencies[latencies.size() * per_mille / 1'000]), 1.25, 1);
  };
  return Figure{at(990).value, at(975).lowest, at(997).highest};
}

/// The margin covers one late response.
std::optional<Figure> longest_latency(std::span<const sim::Time> latencies) {
  if (latencies.empty()) return std::nullopt;
  return within(in_milliseconds(std::ranges::max(latencies)), 1.5, 200);
}

std::optional<Figure> lease_left(const GroupTally& group) {
  return group.least_lease_left.transform(
      [](sim::Time left) { return within(sim::in_seconds(left), 1.1, 0.3); });
}

std::optional<double> per_call(const Tally& tally, std::int64_t total) {
  std::size_t calls = 0;
  for (const GroupTally& group : tally.groups) calls += group.latencies.size();
  if (calls == 0) return std::nullopt;
  return static_cast<double>(total) / static_cast<double>(calls);
}

std::optional<Figure> requests_per_call(const Tally& tally) {
  return per_call(tally, tally.clients.round_trips).transform([](double requests) {
    return within(requests, 1.15, 0.05);
  });
}

std::optional<Figure> bytes_per_call(const Tally& tally) {
  return per_call(tally, tally.bytes).transform([](double bytes) { return within(bytes, 1.3, 0); });
}

/// The share among a few grants would be arbitrary, so the divisor has a minimum.
Figure polled_share(const ClientTally& clients) {
  const auto grants = static_cast<double>(std::max<std::int64_t>(clients.grants, 100));
  return within(100 * static_cast<double>(clients.polled_grants) / grants, 1.2, 10);
}

std::set<std::string> warning_names(const ClientTally& clients) {
  std::set<std::string> names;
  for (const auto& [kind, text] : clients.seen) names.insert("!" + kind);
  return names;
}

}  // namespace

std::vector<Line> lines_of(const Tally& tally) {
  std::vector<Line> lines;
  for (const GroupTally& group : tally.groups) {
    const bool is_first = lines.empty();
    const auto of_row = [&](std::optional<Figure> figure) {
      return is_first ? figure : std::nullopt;
    };
    Line& line = lines.emplace_back();
    line.figures = {
        group.only_holds ? std::nullopt : std::optional(throughput(group, tally.duration)),
        mean_latency(group.latencies),
        tail_latency(group.latencies),
        longest_latency(group.latencies),
        lease_left(group),
        incident_count(group.errors),
        incident_count(group.overlaps),
        of_row(incident_count(tally.clients.unlocked_calls)),
        of_row(requests_per_call(tally)),
        of_row(bytes_per_call(tally)),
        of_row(polled_share(tally.clients))};
    std::set<std::string> names = group.error_names;
    if (is_first) names.merge(warning_names(tally.clients));
    fmt::format_to_n(line.remarks.data(), line.remarks.size() - 1, "{}", fmt::join(names, " "));
  }
  return lines;
}

}  // namespace behavior::load
