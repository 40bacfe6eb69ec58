// The simulator runs all its threads as fibers of one real thread, so a simulation can fork. A
// worker process sets up the World of one kind once, and each cell continues in a child of its own.
#include "measure.hpp"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <atomic>
#include <sstream>
#include <stdexcept>

#include "messages.hpp"
#include "simulator/random.hpp"
#include "simulator/scheduler.hpp"
#include "simulator/trace.hpp"
#include "workers.hpp"
#include "world.hpp"

namespace behavior {

namespace {

/// The time that background threads get to clean up after a fault.
constexpr sim::Time recovery_time = 3s;

/// A cell in memory that the processes share.
struct SharedCell {
  std::atomic<bool> is_taken;
  bool is_complete;
  Cost cost;
  std::optional<Cost> handoff;
  long commands;
  int threads;
  int locked_keys;
  /// The result, followed by a line `NAME: TEXT` for the error and for each warning.
  std::array<char, 4'000> text;
};
using SharedRow = std::array<SharedCell, sizes.size()>;

bool applies(const KindFilter& filter, const Kind& kind) { return !filter || filter(kind); }

std::size_t cell_count(const Row& row) {
  return static_cast<std::size_t>(
      std::ranges::count_if(sizes, [&](int size) { return size <= row.call->max_keys; }));
}

/// Counts the timeouts that lie within the period. Concurrent ones count once, because they delay a
/// call only once.
Cost cost_between(sim::Time began, sim::Time ended, const std::set<sim::SocketTimeout>& timeouts) {
  Cost cost{.time = ended - began};
  sim::Time counted_until = began;
  for (const sim::SocketTimeout& timeout : timeouts) {
    const bool is_full_length = timeout.ended - timeout.began >= network_timeout;
    if (!is_full_length || timeout.began < counted_until || timeout.ended > ended) continue;
    ++cost.timeouts;
    counted_until = timeout.ended;
  }
  return cost;
}

void run_cell(World& world, const Row& row, int size, SharedCell& cell) {
  world.choose_keys(size, row.call->lock_objects);
  row.context->arrange(world);
  if (row.fault != nullptr) row.fault->inject(world);

  sim::note("the call begins");
  const sim::Time began = sim::now();
  const long earlier_commands = world.commands;
  const int earlier_threads = sim::this_host().threads_started;
  std::string text;
  try {
    text = row.call->run(world) + "\n";
  } catch (const mcl::Error& error) {
    text = fmt::format("{0}\n{0}: {1}\n", class_of(error), normalize(error.what()));
  }
  sim::note("the call ends");
  std::set<sim::SocketTimeout> timeouts = sim::running->socket_timeouts;
  cell.cost = cost_between(began, sim::now(), timeouts);
  cell.commands = world.commands - earlier_commands;

  world.destroy_locks();
  cell.threads = sim::this_host().threads_started - earlier_threads;

  world.end_faults();
  world.join_others();
  if (world.handed_over_at && row.call->phase == Phase::releasing) {
    timeouts.merge(world.waiter_timeouts);
    cell.handoff = cost_between(began, *world.handed_over_at, timeouts);
  }
  sim::sleep(recovery_time);
  // After a partition, TCP can deliver an old request just as that time ends.
  if (world.count_locked_keys() > 0 && row.has(Fault::Effect::hangs_one)) sim::sleep(recovery_time);
  cell.locked_keys = world.count_locked_keys();

  std::set<std::string> lines;
  for (const auto& [kind, warning] : world.warnings->seen)
    lines.insert(fmt::format("{}: {}\n", kind, normalize(warning)));
  text += fmt::format("{}", fmt::join(lines, ""));
  if (text.size() >= cell.text.size()) sim::fail("the messages are too long");
  text.copy(cell.text.data(), text.size());
  cell.is_complete = true;
}

/// Runs the cells of this kind that no other worker has taken.
void run_kind(const Kind& kind, const std::vector<Row>& rows, std::span<SharedRow> shared,
              std::uint64_t seed, bool traces) {
  sim::report().is_tracing = false;  // The setup is long, and the same for all rows.
  sim::begin_run(0);
  World world(kind);
  sim::report().is_tracing = traces;
  for (std::size_t index = 0; index < rows.size(); ++index) {
    const Row& row = rows[index];
    for (std::size_t column = 0; row.kind == &kind && column < cell_count(row); ++column) {
      SharedCell& cell = shared[index][column];
      if (cell.is_taken.exchange(true)) continue;
      sim::report().failure = {};
      run_in_child([&] {
        sim::seed_with(seed);
        sim::note("{}, {} keys", row.name(), sizes[column]);
        run_cell(world, row, sizes[column], cell);
      });
      if (!cell.is_complete) std::ranges::copy(sim::report().failure, cell.text.begin());
    }
  }
  exit_child();  // Destroying the World would wait for its threads.
}

Cell to_cell(const SharedCell& shared) {
  Cell cell{.cost = shared.cost,
            .handoff = shared.handoff,
            .commands = shared.commands,
            .threads = shared.threads,
            .locked_keys = shared.locked_keys};
  std::istringstream lines(shared.text.data());
  std::getline(lines, cell.result);
  for (std::string line; std::getline(lines, line);) {
    const std::string name = line.substr(0, line.find(':'));
    if (name != cell.result) cell.warnings.insert(name);
    cell.messages.insert(line);
  }
  return cell;
}

}  // namespace

std::vector<Row> list_rows() {
  std::vector<Row> rows;
  for (const Kind& kind : kinds()) {
    for (const Call& call : calls()) {
      if (!applies(call.applies_to, kind)) continue;
      for (const Context& context : contexts()) {
        const bool fits = (context.phase == Phase::acquiring) == (call.phase == Phase::acquiring);
        if (!fits || !applies(context.applies_to, kind)) continue;
        rows.push_back({&kind, &call, &context, nullptr});
        for (const Fault& fault : faults()) {
          if (fault.part_of <= context.faults && applies(fault.applies_to, kind))
            rows.push_back({&kind, &call, &context, &fault});
        }
      }
    }
  }
  return rows;
}

void measure(std::vector<Row>& rows, std::uint64_t seed, bool traces) {
  const std::span shared = shared_array<SharedRow>(rows.size());
  run_in_workers(traces, [&] {
    for (const Kind& kind : kinds()) {
      if (std::ranges::find(rows, &kind, &Row::kind) == rows.end()) continue;
      run_in_child([&] { run_kind(kind, rows, shared, seed, traces); });
    }
  });

  for (std::size_t index = 0; index < rows.size(); ++index) {
    for (std::size_t column = 0; column < cell_count(rows[index]); ++column) {
      const SharedCell& cell = shared[index][column];
      if (!cell.is_complete) {
        throw std::runtime_error(fmt::format("\"{}\" did not finish with {} keys: {}",
                                             rows[index].name(), sizes[column],
                                             cell.text[0] != '\0' ? cell.text.data() : "a crash"));
      }
      rows[index].cells.push_back(to_cell(cell));
    }
  }
}

}  // namespace behavior
