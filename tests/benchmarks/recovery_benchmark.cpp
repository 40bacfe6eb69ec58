// Measures how soon a service with TLS and majority locks works again after a fault of all three
// lock servers. Prints a summary of the rounds as a Markdown table.
//
//   recovery_benchmark [ROUNDS [MILLISECONDS OF THE FAULT]]
//
// Starts its own servers. Exits with 1 if two holders overlap, and with 77 if it is not permitted
// to create the network.
#include <sched.h>

#include <csignal>

#include "cluster.hpp"
#include "lock_servers.hpp"
#include "requests.hpp"
#include "support/certificates.hpp"

namespace {

using namespace std::chrono_literals;

const mcl::LockOptions lock_options{
    .timeout = brief ? 2s : 10s, .renew = true, .max_wait = 500ms, .majority = true};
const std::chrono::seconds time_after_fault = brief ? 1s : 10s;

struct Fault {
  const char* name;
  Impairment impairment = {};
  int signal = 0;
};
constexpr std::array faults{Fault{"All servers stall", {}, SIGSTOP},
                            Fault{"All packets are lost", {0, 100}}};

struct Recovery {
  double seconds = 0;
  int lost_leases = 0;
};

/// Confines this thread and its future children to one core, so that the clients cannot starve
/// the servers, which would have their own hosts.
void use_core(std::size_t core) {
  cpu_set_t cores{};
  CPU_SET(core, &cores);
  if (!brief && sched_setaffinity(0, sizeof cores, &cores) != 0)
    throw std::runtime_error("this benchmark needs the cores 0 and 1");
}

/// Retries `call` with exponential backoff, and returns whether it succeeded before `deadline`.
bool retry_until(Clock::time_point deadline, const std::function<void()>& call) {
  thread_local std::minstd_rand random(std::random_device{}());
  for (unsigned backoff_ms = 10; Clock::now() < deadline; backoff_ms *= 2) {
    try {
      call();
      return true;
    } catch (const mcl::Error&) {
      std::this_thread::sleep_for(1ms * (random() % backoff_ms));
    }
  }
  return false;
}

/// Returns the arrival time from which 90% of the requests in every half second were served within
/// 1 s.
Seconds recovery_time(const Stream& after_fault, std::span<const Schedule> schedules) {
  Seconds recovered{};
  for (auto offset = 0ms; offset + 500ms <= after_fault.length; offset += 100ms) {
    const Outcome outcome =
        outcome_of(after_fault.part(after_fault.begin + offset, 500ms), schedules);
    if (outcome.in_time < 9 * (outcome.late + outcome.refused)) recovered = offset + 100ms;
  }
  return recovered;
}

Recovery measure(DelayedNetwork& network, const LockServers& servers, const Fault& fault,
                 int processes, std::chrono::milliseconds time) {
  static constexpr auto start_interval = 100ms;
  static constexpr auto warm_up = 2s;
  const auto start = Clock::now() + processes * start_interval + 1s;
  const auto length = warm_up + time + time_after_fault;
  const std::array streams{Stream{start, length, 1, 0, ExclusiveWork::hot_keys - 1},
                           Stream{start, length, 1, 0, ExclusiveWork::all_keys - 1}};
  std::vector<Schedule> schedules;
  while (std::ssize(schedules) < processes) schedules.emplace_back(streams, std::random_device{}());
  const std::string prefix = new_key();
  const ExclusiveWork work;
  const Shared<std::atomic<int>> lost_leases;

  const auto serve = [&](const Schedule& schedule) {
    use_core(1);
    const auto number = &schedule - schedules.data();
    std::this_thread::sleep_for(number * start_interval);
    const auto client = servers.make_client(brief ? 10s : 300ms);
    mcl::Lock leader(client, fmt::format("{}/leader/{}", prefix, number), lock_options);
    if (!retry_until(start + (brief ? 60s : warm_up), [&] { leader.lock(); }))
      throw std::runtime_error("cannot acquire the renewed lease before the fault");

    const auto locked_work = mcl::with_lock(
        client, [&](int row) { return prefix + std::to_string(row); },
        [&](int row) { work.run(row); }, lock_options);
    schedule.serve([&](const Request& request) {
      return retry_until(request.arrival + 1s, [&] { locked_work(request.row); }) ? http::ok
                                                                                  : http::refused;
    });
    std::this_thread::sleep_until(start + length);
    if (!leader.owns_lock()) ++*lost_leases;
  };
  run_processes(schedules, serve, [&] {
    std::this_thread::sleep_until(start + warm_up);
    network.impair_first_host(fault.impairment);
    for (const Program& server : servers.programs()) server.signal(fault.signal);
    std::this_thread::sleep_for(time);
    network.impair_first_host({});
    for (const Program& server : servers.programs()) server.signal(SIGCONT);
  });
  work.throw_if_overlapped();
  const Outcome before = outcome_of(streams[1].part(start, warm_up - 1s), schedules);
  if (!brief && before.late + before.refused > 0)
    throw std::runtime_error("requests failed before the fault; use an idle machine");
  const Stream after_fault = streams[1].part(start + warm_up + time, time_after_fault);
  return {recovery_time(after_fault, schedules).count(), *lost_leases};
}

void run_benchmark(int rounds, std::chrono::milliseconds time) {
  use_core(0);
  DelayedNetwork network(1 + LockServers::count);
  network.set_delay(1ms);
  const Certificates certificates;
  certificates.issue("server", "DNS:locks");
  // The cost of a handshake depends on the key exchange, so use OpenSSL's own default (X25519)
  // instead of the machine's configuration.
  setenv("OPENSSL_CONF", "/dev/null", 1);
  mcl::TlsOptions tls = certificates.of_client();
  tls.server_name = "locks";
  const LockServers servers(network, 1, {.restart_window = lock_options.timeout, .tls = tls},
                            certificates.arguments());
  network.enter(0);  // The clients share the host whose links can be impaired.

  fmt::print(
      "| Fault | Processes | Median recovery | Slowest recovery | Leases lost in all rounds "
      "|\n|---|---|---|---|---|\n");
  for (const Fault& fault : faults) {
    for (const int processes : brief ? std::vector{2} : std::vector{30, 50}) {
      std::vector<double> seconds;
      int lost_leases = 0;
      for (int round = 0; round < rounds; ++round) {
        const Recovery recovery = measure(network, servers, fault, processes, time);
        seconds.push_back(recovery.seconds);
        lost_leases += recovery.lost_leases;
      }
      const auto format = [](double value) {
        return Seconds(value) > time_after_fault - 450ms ? "not recovered"
                                                         : fmt::format("{:.1f} s", value);
      };
      fmt::print("| {} | {} | {} | {} | {} |\n", fault.name, processes, format(median(seconds)),
                 format(std::ranges::max(seconds)), lost_leases);
    }
  }
}

}  // namespace

int main(int argc, char** argv) {
  return benchmark_main("recovery_benchmark", argc, argv, 1500ms, run_benchmark);
}
