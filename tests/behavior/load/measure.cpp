#include "measure.hpp"

#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <stdexcept>

#include "behavior/workers.hpp"
#include "simulation.hpp"
#include "simulator/trace.hpp"

namespace behavior::load {

namespace {

constexpr unsigned max_real_seconds = 600;

struct Outcome {
  std::atomic<bool> is_taken;
  bool is_complete;
  decltype(sim::Report::failure) failure;
};

/// One simulation. Its results are in memory that the processes share.
struct Run {
  const Row& row;
  std::uint64_t seed;
  Outcome& outcome = shared_array<Outcome>(1).front();
  std::span<Line> lines = shared_array<Line>(row.workload->groups.size());

  void execute_unless_taken() const {
    if (outcome.is_taken.exchange(true)) return;
    sim::report().failure = {};
    run_in_child([this] {
      // Another release may block in a function that the simulator does not replace.
      alarm(max_real_seconds);
      std::ranges::copy(lines_of(simulate(row, seed)), lines.begin());
      outcome.is_complete = true;
    });
    outcome.failure = sim::report().failure;
  }

  [[nodiscard]] std::span<const Line> result() const {
    if (outcome.is_complete) return lines;
    const std::string_view failure = outcome.failure.data();
    throw std::runtime_error(fmt::format("\"{}\" did not finish with seed {}: {}", row.name(), seed,
                                         failure.empty() ? "a crash or a real wait" : failure));
  }
};

}  // namespace

std::vector<MeasuredRow> measure(std::span<const Row> rows, std::span<const std::uint64_t> seeds,
                                 bool traces) {
  std::vector<Run> runs;
  for (const Row& row : rows) {
    for (const std::uint64_t seed : seeds) runs.push_back({row, seed});
  }
  run_in_workers(traces, [&] {
    sim::report().is_tracing = traces;
    for (const Run& run : runs) run.execute_unless_taken();
  });

  std::vector<MeasuredRow> measured;
  for (const Run& run : runs) {
    if (run.seed == seeds.front()) measured.push_back({run.row, {}});
    measured.back().runs.push_back(run.result());
  }
  return measured;
}

}  // namespace behavior::load
