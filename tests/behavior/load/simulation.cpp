#include "simulation.hpp"

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <thread>

#include "caller.hpp"
#include "simulator/faults.hpp"
#include "simulator/random.hpp"
#include "simulator/scheduler.hpp"
#include "simulator/server.hpp"

namespace behavior::load {

namespace {

constexpr std::int64_t responses_per_late_one = 100;
constexpr sim::Time lateness = 200ms;
constexpr double loss_rate = 0.02;
constexpr sim::Time stall_length = 5s;
constexpr sim::Time recovery_time = 4s;

class Simulation {
 public:
  explicit Simulation(const Row& row) : workload_(*row.workload), situation_(row.situation) {
    const bool needs_quorum = std::ranges::any_of(
        workload_.groups, [](const Group& group) { return group.options.majority; });
    for (int index = 0; index < (needs_quorum ? 3 : 1); ++index) start_server();
    if (needs_quorum) await_first_quorum();
    if (situation_.fault == Fault::loss) lose_some_packets();
    measured_from_ = sim::now() + workload_.warm_up;
    for (const Group& group : workload_.groups)
      groups_.push_back({group, measured_from_, holders_});
    const int processes = std::ranges::max(workload_.groups, {}, &Group::processes).processes;
    for (int index = 0; index < processes; ++index)
      processes_.emplace_back([this, index] { run_process(index); });
  }

  Tally run() {
    sim::sleep(workload_.warm_up);
    sim::note("the measurement begins");
    observer_->round_trips = 0;
    const std::int64_t warm_up_bytes = transferred_bytes();
    sim::sleep(workload_.duration);
    suffer_fault(servers_.front());

    // Calls that are still waiting count with their time so far, so that starvation shows.
    for (Caller& caller : callers_) caller.end_wait();
    Tally tally{sim::now() - measured_from_, {}, *observer_, transferred_bytes() - warm_up_bytes};
    for (const GroupState& group : groups_) tally.groups.push_back(group.tally);
    for (const sim::Process& process : processes_) process.kill();
    return tally;
  }

 private:
  void start_server() {
    const bool is_stock = situation_.flags == Situation::Flags::stock;
    sim::Server& server = servers_.emplace_back(sim::ServerOptions{.allows_evictions = is_stock});
    server.host().lag = situation_.round_trip;
    if (situation_.fault == Fault::late)
      server.before_response = [this] { delay_some_responses(); };
    server_list_ += (server_list_.empty() ? "" : ",") + server.address();
  }

  /// The first majority lock on a server waits for the restart guard, which no row should measure.
  void await_first_quorum() const {
    sim::Process([this] {
      mcl::with_lock(mcl::MemcachedClient(server_list_, {.observer = std::make_shared<Warnings>()}),
                     "first", [] {}, {.majority = true})();
    }).join();
    sim::sleep(recovery_time);
  }

  /// Delays one random response in each hundred, which varies less than independent draws would.
  void delay_some_responses() {
    const std::int64_t position = responses_++ % responses_per_late_one;
    if (position == 0)
      late_position_ = static_cast<std::int64_t>(sim::below(responses_per_late_one));
    if (position == late_position_) sim::sleep(lateness);
  }

  /// TCP retransmits a lost segment, which therefore arrives late.
  static void lose_some_packets() {
    sim::faults.delay = loss_rate;
    sim::faults.udp_loss = loss_rate;
    sim::faults.shortest = lateness;
    sim::faults.longest = 2 * lateness;
  }

  [[nodiscard]] std::int64_t transferred_bytes() const {
    std::int64_t bytes = 0;
    for (const sim::Server& server : servers_) bytes += server.transferred_bytes();
    return bytes;
  }

  void suffer_fault(sim::Server& server) const {
    if (situation_.fault == Fault::stall) {
      server.pause(stall_length);
      sim::sleep(stall_length + recovery_time);
    } else if (situation_.fault == Fault::restart) {
      server.restart();
      sim::sleep(mcl::ClientOptions().restart_window + recovery_time);
    }
  }

  void run_process(int process) {
    std::vector<mcl::MemcachedClient> clients;
    for (int index = 0; index < workload_.clients; ++index) {
      clients.emplace_back(
          server_list_, mcl::ClientOptions{.protocol = workload_.protocol, .observer = observer_});
    }
    std::vector<std::jthread> threads;
    for (GroupState& state : groups_) {
      if (process >= state.group.processes) continue;
      for (int thread = 0; thread < state.group.threads; ++thread) {
        Caller& caller = callers_.emplace_back(state, process * state.group.threads + thread);
        const auto& client = clients[static_cast<std::size_t>(thread) % clients.size()];
        threads.emplace_back([&caller, &client] { caller.run(client); });
      }
    }
  }

  const Workload& workload_;
  const Situation situation_;
  const std::shared_ptr<ClientTally> observer_ = std::make_shared<ClientTally>();
  sim::Time measured_from_{};
  std::int64_t responses_ = 0;
  std::int64_t late_position_ = 0;
  std::deque<sim::Server> servers_;
  std::string server_list_;
  std::map<std::string, Holders> holders_;
  std::deque<GroupState> groups_;
  std::deque<Caller> callers_;
  std::deque<sim::Process> processes_;
};

}  // namespace

Tally simulate(const Row& row, std::uint64_t seed) {
  sim::begin_run(seed);
  sim::faults.preempt = 0;  // Preemption costs CPU time, and matters only for races.
  return Simulation(row).run();
}

}  // namespace behavior::load
