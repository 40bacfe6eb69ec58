// Counts the failed requests of a service on three hosts while one of its three lock servers has a
// fault, with majority locks and with Redlock. Prints the medians of the rounds as a Markdown
// table.
//
//   quorum_benchmark [ROUNDS [MILLISECONDS OF THE FAULT]]
//
// Starts its own servers. Exits with 1 if two holders overlap, and with 77 if it is not permitted
// to create the network.
#include <csignal>
#include <optional>

#include "cluster.hpp"
#include "lock_servers.hpp"
#include "redlock.hpp"
#include "requests.hpp"

namespace {

using namespace std::chrono_literals;

constexpr std::size_t server_hosts = LockServers::count;
const mcl::LockOptions lock_options{.timeout = brief ? 2s : 10s,
                                    .renew = true,
                                    .max_wait = 200ms,
                                    .majority = true,
                                    .max_pending = 8};

struct Fault {
  const char* name;
  Impairment impairment = {};
  int signal = 0;
};
constexpr std::array faults{Fault{"none"},
                            Fault{"100 ms slower", {100, 0}},
                            Fault{"400 ms slower", {400, 0}},
                            Fault{"5% packet loss", {0, 5}},
                            Fault{"frozen", {}, SIGSTOP},
                            Fault{"unreachable", {0, 100}},
                            Fault{"killed", {}, SIGKILL}};

enum class Method { default_timeouts, short_timeouts, redlock };
constexpr std::array methods{Method::default_timeouts, Method::short_timeouts, Method::redlock};

/// A memcached and a Redis on each server host.
class Servers {
 public:
  explicit Servers(const DelayedNetwork& network)
      : memcached_(network, 0, {.restart_window = lock_options.timeout}) {
    for (std::size_t host = server_hosts; host-- > 0;) {
      network.enter(host);
      redis_.emplace_front(
          std::vector<std::string>{"redis-server", "--protected-mode", "no", "--save", ""});
      await_listener(redis_port, "redis-server");
    }
  }

  [[nodiscard]] const LockServers& memcached() const { return memcached_; }
  void signal_first(Method method, int signal) const {
    (method == Method::redlock ? redis_ : memcached_.programs()).front().signal(signal);
  }

 private:
  const LockServers memcached_;
  std::list<Program> redis_;
};

bool run_locked(Method method, const mcl::MemcachedClient& client, const std::string& key,
                const std::function<void()>& work) try {
  if (method == Method::redlock) {
    thread_local Redlock redlock;
    if (!redlock.try_lock_for(key, lock_options.max_wait)) return false;
    work();
    redlock.unlock(key);
  } else {
    mcl::Lock lock(client, key, lock_options);
    const std::lock_guard guard(lock);
    work();
  }
  return true;
} catch (const mcl::Error&) {
  return false;
}

/// Covers the requests that arrive during the fault, and for half as long afterward.
Outcome measure(DelayedNetwork& network, const Servers& servers, const Fault& fault, Method method,
                std::chrono::milliseconds time) {
  const auto start = Clock::now();
  const auto warm_up = brief ? 200ms : 1s;
  const auto measured = time * 3 / 2;
  const std::array streams{Stream{start, warm_up + measured, 60, 0, ExclusiveWork::hot_keys - 1},
                           Stream{start, warm_up + measured, 40, 0, ExclusiveWork::all_keys - 1}};
  std::random_device seed;
  const std::array schedules{Schedule(streams, seed()), Schedule(streams, seed()),
                             Schedule(streams, seed())};
  const std::string prefix = new_key();
  const ExclusiveWork work;

  const auto serve = [&](const Schedule& schedule) {
    network.enter(server_hosts + static_cast<std::size_t>(&schedule - schedules.data()));
    const auto client =
        servers.memcached().make_client(method == Method::short_timeouts ? 300ms : 1s);
    schedule.serve([&](const Request& request) {
      const std::string key = prefix + std::to_string(request.row);
      return run_locked(method, client, key, [&] { work.run(request.row); }) ? http::ok
                                                                             : http::refused;
    });
  };
  run_processes(schedules, serve, [&] {
    std::this_thread::sleep_until(start + warm_up);
    network.impair_first_host(fault.impairment);
    servers.signal_first(method, fault.signal);
    std::this_thread::sleep_for(time);
    network.impair_first_host({});
    servers.signal_first(method, SIGCONT);
  });
  work.throw_if_overlapped();
  return outcome_of(streams[1].part(start + warm_up, measured), schedules);
}

void run_benchmark(int rounds, std::chrono::milliseconds time) {
  DelayedNetwork network(2 * server_hosts);
  network.set_delay(1ms);
  std::optional<Servers> servers;
  fmt::print(
      "| Fault | Majority lock, 1 s | Majority lock, 300 ms | Redlock |\n|---|---|---|---|\n");
  for (const Fault& fault : std::span(faults).first(brief ? 2 : faults.size())) {
    std::array<std::vector<Outcome>, methods.size()> outcomes;
    for (int round = 0; round < rounds; ++round) {
      for (std::size_t index = 0; index < methods.size(); ++index) {
        if (!servers) servers.emplace(network);
        outcomes.at(index).push_back(measure(network, *servers, fault, methods.at(index), time));
        if (fault.signal == SIGKILL) servers.reset();
      }
    }
    fmt::print("| {} |", fault.name);
    for (const auto& of_method : outcomes)
      fmt::print(" {} ({:.0f} ms) |", median(of_method, &Outcome::refused),
                 median(of_method, &Outcome::p99_ms));
    fmt::print("\n");
  }
}

}  // namespace

int main(int argc, char** argv) {
  return benchmark_main("quorum_benchmark", argc, argv, 4s, run_benchmark);
}
