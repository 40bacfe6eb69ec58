// Writers on several hosts update one PostgreSQL row over a network with latency. The methods
// alternate within each round, and the medians of the rounds are printed as Markdown tables.
//
//   hot_key_benchmark [ROUNDS [MILLISECONDS]]
//
// Starts its own servers. Exits with 1 if two holders overlap or an update is lost, and with 77 if
// it is not permitted to create the network.
#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <ctime>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <pqxx/pqxx>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "cluster.hpp"
#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "sides.hpp"
#include "support/between_processes.hpp"

namespace {

using namespace std::chrono_literals;

/// What a call does between reading and writing the row.
enum class Work { sleep, compute };

std::chrono::nanoseconds thread_cpu_time() {
  timespec time{};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
  return std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec);
}

void perform(Work work) {
  if (work == Work::sleep) return std::this_thread::sleep_for(2ms);
  const auto end = thread_cpu_time() + 10ms;
  while (thread_cpu_time() < end) {
  }
}

struct Scenario {
  std::chrono::microseconds delay;  ///< Added to each round trip.
  std::size_t hosts;
  std::size_t threads;  ///< Per host.
  Work work = Work::sleep;
};

std::vector<Scenario> scenarios() {
  if (brief) return {{200us, 2, 2}, {200us, 2, 2, Work::compute}};
  return {
      {200us, 8, 1}, {1050us, 4, 4}, {1050us, 8, 1}, {1050us, 2, 1}, {1050us, 4, 4, Work::compute}};
}

enum class Locking { with_zlock, with_lock, peer, row_lock, row_lock_batched, none };

struct Method {
  std::string name;
  Locking locking;
  mcl::ClientOptions client{};
  std::string servers = memcached_address;
  std::function<std::unique_ptr<Side>()> make_peer{};

  /// New clients behind a sidecar are slow until they detect that notifications cannot reach them.
  [[nodiscard]] std::chrono::milliseconds warm_up_time() const {
    return servers == sidecar_address ? 1000ms : 100ms;
  }
  /// Returns whether a lock is held around the whole update, so that updates must not overlap.
  [[nodiscard]] bool has_outer_lock() const {
    return locking == Locking::with_zlock || locking == Locking::with_lock ||
           locking == Locking::peer;
  }
};

std::vector<Method> methods() {
  const auto peer = [](const char* name, auto make, const auto&... arguments) {
    return Method{
        .name = name, .locking = Locking::peer, .make_peer = [=] { return make(arguments...); }};
  };
  return {
      {"`with_zlock`", Locking::with_zlock},
      {"`with_zlock`, best-effort", Locking::with_zlock, {.best_effort = true}},
      {"`with_zlock`, sidecar proxy", Locking::with_zlock, {.best_effort = true}, sidecar_address},
      {"`with_zlock`, polling", Locking::with_zlock, {.notify = false}},
      {"`with_lock`", Locking::with_lock},
      peer("memcached `add`", memcached_add_side, memcached_address),
#ifdef WITH_HIREDIS
      peer("Redis `BLPOP`", redis_queue_side, redis_address, /*slots*/ 1),
#endif
      peer("`pg_advisory_lock`", advisory_side, postgres_address),
      {"`FOR UPDATE`", Locking::row_lock},
      {"`FOR UPDATE`, batched commit", Locking::row_lock_batched},
      {"no lock, retries with backoff", Locking::none}};
}

/// The state that all writers of one measurement share.
struct Totals {
  std::atomic<Clock::time_point> start{Clock::time_point::max()};  ///< The end of the warm-up.

  std::atomic<int> calls{0};
  std::atomic<int> attempts{0};
  std::atomic<double> longest_ms{0};

  std::atomic<int> holders{0};
  std::atomic<int> overlaps{0};
  std::atomic<Clock::time_point> idle_since{Clock::now()};
  std::atomic<double> idle_ms{0};

  void begin_attempt() {
    ++attempts;
    if (holders++ != 0) ++overlaps;
    idle_ms += Milliseconds(Clock::now() - idle_since.load()).count();
  }
  void end_attempt() {
    idle_since = Clock::now();
    --holders;
  }
  void end_call(Clock::time_point begun) {
    ++calls;
    const double took = Milliseconds(Clock::now() - std::max(begun, start.load())).count();
    double longest = longest_ms;
    while (took > longest && !longest_ms.compare_exchange_weak(longest, took)) {
    }
  }
};

struct StaleVersion {};

/// The state of one thread, each of whose calls increments the row's version.
class Writer {
 public:
  Writer(const Method& method, const mcl::MemcachedClient& client, const std::string& key,
         Work work, Totals& totals)
      : work_(work),
        totals_(totals),
        database_(postgres_address),
        update_(make_update(method, client, key)) {}

  void call() {
    const auto begun = Clock::now();
    update_with_retries();
    totals_.end_call(begun);
  }

 private:
  std::function<void()> make_update(const Method& method, const mcl::MemcachedClient& client,
                                    const std::string& key) {
    const auto key_fn = [key] { return key; };
    const auto update = [this] { update_with_version_check(); };
    switch (method.locking) {
      case Locking::with_zlock:  // with the options of examples/version_column.cpp
        return mcl::with_zlock<StaleVersion>(
            client, key_fn, update, {.timeout = 500ms, .max_attempts = 10, .max_pending = 8});
      case Locking::with_lock:
        return mcl::with_lock(client, key_fn, update);
      case Locking::peer:
        return [update, side = std::shared_ptr<Side>(method.make_peer())] {
          const std::lock_guard guard(*side);
          update();
        };
      case Locking::row_lock:
        return [this] { update_with_row_lock(/*batch_commit=*/false); };
      case Locking::row_lock_batched:
        return [this] { update_with_row_lock(/*batch_commit=*/true); };
      case Locking::none:
        break;
    }
    return update;
  }

  void update_with_retries() {
    for (int attempt = 1;; ++attempt) {
      try {
        update_();
        return;
      } catch (const StaleVersion&) {
        std::this_thread::sleep_for(mcl::detail::retry_pause(attempt));
      }
    }
  }

  void update_with_version_check() {
    totals_.begin_attempt();
    const long version = execute(database_, "SELECT version FROM hot")[0][0].as<long>();
    perform(work_);
    const pqxx::result updated = execute(
        database_,
        fmt::format("UPDATE hot SET version = {} WHERE version = {}", version + 1, version));
    totals_.end_attempt();
    if (updated.affected_rows() == 0) throw StaleVersion();
  }

  void update_with_row_lock(bool batch_commit) {
    ++totals_.attempts;
    execute(database_, "BEGIN");
    const long version = execute(database_, "SELECT version FROM hot FOR UPDATE")[0][0].as<long>();
    perform(work_);
    const std::string update = fmt::format("UPDATE hot SET version = {}", version + 1);
    if (batch_commit) {
      execute(database_, update + "; COMMIT");
    } else {
      execute(database_, update);
      execute(database_, "COMMIT");
    }
  }

  const Work work_;
  Totals& totals_;
  pqxx::connection database_;
  const std::function<void()> update_;
};

void verify(const Cluster& cluster, const Method& method, const Totals& totals) {
  const int lost = totals.calls - cluster.query("SELECT version FROM hot")[0][0].as<int>();
  if (lost != 0) throw std::runtime_error(fmt::format("{}: {} lost updates", method.name, lost));
  // A brief run must pass on an overloaded machine, where a short lease can expire during a call.
  const bool may_overlap =
      !method.has_outer_lock() || (brief && method.locking == Locking::with_zlock);
  if (totals.overlaps != 0 && !may_overlap) {
    throw std::runtime_error(fmt::format("{}: {} overlaps", method.name, totals.overlaps.load()));
  }
}

struct Figures {
  double round_trip_ms = 0;
  double calls_per_second = 0;
  double handoff_ms = 0;  ///< The mean time for which the key is idle between two holders.
  double attempts_per_call = 0;
  double longest_ms = 0;
};

Figures measure(Cluster& cluster, const Scenario& scenario, const Method& method,
                std::chrono::milliseconds time) {
  cluster.query("TRUNCATE hot; INSERT INTO hot VALUES (0)");
  cluster.network().set_delay(scenario.delay);
  Figures figures{.round_trip_ms = cluster.measure_round_trip().count()};

  const Shared<Totals> totals;
  const std::string key = new_key();
  mcl::ClientOptions client_options = method.client;
  client_options.restart_window = short_restart_window;
  Load load(
      cluster, {method.name, scenario.hosts, scenario.threads, method.servers, client_options},
      [&](const mcl::MemcachedClient& client) {
        return [writer = std::make_shared<Writer>(method, client, key, scenario.work, *totals)] {
          writer->call();
        };
      });
  std::this_thread::sleep_for(method.warm_up_time());

  totals->start = Clock::now();
  const int calls_before = totals->calls;
  totals->attempts = 0;
  totals->idle_ms = 0;
  std::this_thread::sleep_for(time);
  const double calls = totals->calls - calls_before;
  const std::chrono::duration<double> elapsed = Clock::now() - totals->start.load();
  figures.calls_per_second = calls / elapsed.count();
  figures.handoff_ms = totals->idle_ms / calls;
  figures.attempts_per_call = totals->attempts / calls;

  load.finish();
  figures.longest_ms = totals->longest_ms;  // includes the calls that were still waiting
  verify(cluster, method, *totals);
  return figures;
}

/// The measurements of one scenario, which fill one column of each table.
struct Column {
  Scenario scenario;
  std::map<std::string, std::vector<Figures>> rounds_by_method{};

  [[nodiscard]] double of(const Method& method, double Figures::*figure) const {
    return median(rounds_by_method.at(method.name), figure);
  }
  [[nodiscard]] double round_trip_ms() const {
    std::vector<Figures> all;
    for (const auto& [name, rounds] : rounds_by_method)
      all.insert(all.end(), rounds.begin(), rounds.end());
    return median(all, &Figures::round_trip_ms);
  }
};

std::string throughput_cell(const Column& column, const Method& method) {
  std::string cell = fmt::format("{:.0f}", column.of(method, &Figures::calls_per_second));
  if (!method.has_outer_lock()) return cell;
  return fmt::format("{} ({:.1f})", cell,
                     column.of(method, &Figures::handoff_ms) / column.round_trip_ms());
}

std::string latency_cell(const Column& column, const Method& method) {
  return fmt::format("{:.0f} ({:.1f})", column.of(method, &Figures::longest_ms),
                     column.of(method, &Figures::attempts_per_call));
}

void print_table(const char* title, const std::vector<Column>& columns,
                 std::string (*cell)(const Column&, const Method&)) {
  fmt::print("\n{}\n\n| Method |", title);
  std::string rule = "|---|";
  for (const Column& column : columns) {
    fmt::print(" {:.1f} ms, {} × {}{} |", column.round_trip_ms(), column.scenario.hosts,
               column.scenario.threads, column.scenario.work == Work::compute ? ", CPU-bound" : "");
    rule += "---|";
  }
  fmt::print("\n{}\n", rule);
  for (const Method& method : methods()) {
    fmt::print("| {} |", method.name);
    for (const Column& column : columns) fmt::print(" {} |", cell(column, method));
    fmt::print("\n");
  }
}

void run_benchmark(int rounds, std::chrono::milliseconds time) {
  std::vector<Column> columns;
  std::size_t hosts = 0;
  for (const Scenario& scenario : scenarios()) {
    columns.push_back({scenario});
    hosts = std::max(hosts, scenario.hosts);
  }
  Cluster cluster(hosts);
  cluster.query("CREATE TABLE hot (version bigint NOT NULL)");
  for (std::size_t host = 1; host <= hosts; ++host) cluster.start_sidecar(host);
  for (int round = 0; round < rounds; ++round) {
    for (Column& column : columns) {
      for (const Method& method : methods()) {
        column.rounds_by_method[method.name].push_back(
            measure(cluster, column.scenario, method, time));
      }
    }
  }
  fmt::print("The columns give the round-trip time and hosts × threads.\n");
  print_table("Calls per second (handoff in round trips)", columns, throughput_cell);
  print_table("Longest call in ms (computations per commit)", columns, latency_cell);
}

}  // namespace

int main(int argc, char** argv) {
  return benchmark_main("hot_key_benchmark", argc, argv, 1200ms, run_benchmark);
}
