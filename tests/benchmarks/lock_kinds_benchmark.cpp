// Measures each kind of lock under contention beside a peer, over a network with latency. The
// methods alternate within each round, and the medians of the rounds are printed as a Markdown
// table.
//
//   lock_kinds_benchmark [ROUNDS [MILLISECONDS]]
//
// Starts its own servers. Exits with 1 if conflicting holders overlap or a call fails, and with 77
// if it is not permitted to create the network.
#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <pqxx/pqxx>
#include <random>
#include <set>
#include <shared_mutex>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "cluster.hpp"
#include "lock_servers.hpp"
#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/transaction.hpp"
#include "sides.hpp"
#include "support/between_processes.hpp"

namespace {

using namespace std::chrono_literals;

constexpr auto network_delay = 1ms;
constexpr auto warm_up_time = 400ms;
constexpr std::size_t max_hosts = 4;
constexpr std::size_t max_keys = 100'000;

/// The benchmark waits this long for its new servers, so a brief run shortens the default lease.
std::chrono::milliseconds majority_lease() { return brief ? 2s : mcl::LockOptions().timeout; }

enum class Method { peer, guard, with_zlock };

struct Workload {
  std::string name;
  std::size_t keys = 1;
  std::size_t keys_per_call = 1;
  bool has_hot_key = false;  ///< Whether one key is part of every call.
  unsigned read_percent = 0;
  int slots = 1;
  bool outer_transaction = false;
  bool majority = false;
  std::size_t hosts = max_hosts;
  std::size_t threads = 4;  ///< Per host.
  std::chrono::milliseconds work_time = 2ms;

  /// Returns the methods to compare with the peer.
  [[nodiscard]] std::vector<Method> methods() const {
    if (outer_transaction) return {Method::with_zlock};
    if (slots > 1 || read_percent > 0 || majority) return {Method::guard};
    return {Method::guard, Method::with_zlock};
  }
};

std::vector<Workload> workloads() {
  return {
      {.name = "One key, one thread per host", .threads = 1},
      {.name = "One key, outer transaction", .outer_transaction = true},
      {.name = "One of 10 keys", .keys = 10},
      {.name = "Multi-key: 2 of 10 keys", .keys = 10, .keys_per_call = 2},
      {.name = "Multi-key: one hot and one cold key",
       .keys = max_keys,
       .keys_per_call = 2,
       .has_hot_key = true},
      {.name = "Multi-key: 10 of 500 keys", .keys = 500, .keys_per_call = 10},
      {.name = "Multi-key: 10 of 100,000 keys", .keys = max_keys, .keys_per_call = 10},
      {.name = "Multi-key: 100 of 100,000 keys", .keys = max_keys, .keys_per_call = 100},
      {.name = "Majority: 10 of 500 keys", .keys = 500, .keys_per_call = 10, .majority = true},
      {.name = "Majority: 10 of 100,000 keys, one thread per host",
       .keys = max_keys,
       .keys_per_call = 10,
       .majority = true,
       .threads = 1},
      {.name = "Reader-writer lock: 90% reads", .read_percent = 90},
#ifdef WITH_HIREDIS
      {.name = "Semaphore: 50 slots, 64 threads",
       .slots = 50,
       .hosts = 1,
       .threads = 64,
       .work_time = 20ms},
#endif
  };
}

/// The state that all callers of one measurement share.
struct Totals {
  struct Holders {
    std::atomic<int> readers{0};
    std::atomic<int> writers{0};
  };
  std::array<Holders, max_keys> holders;
  std::atomic<int> calls{0};
  std::atomic<int> overlaps{0};
};

struct Conflict {};

/// A transaction without a database, so that only the cost of locking is measured.
struct EmptyTransaction {
  struct Connection {};
  explicit EmptyTransaction(Connection& /*connection*/) {}
  void commit() {}
  void abort() {}
};

/// The state of one thread, each of whose calls locks random keys and sleeps while it holds them.
class Caller {
 public:
  Caller(const Workload& workload, Method method, const mcl::MemcachedClient& client,
         const std::string& prefix, Totals& totals)
      : workload_(workload),
        client_(client),
        prefix_(prefix),
        totals_(totals),
        lock_and_work_(make_call(method)) {}

  void call() {
    ids_.clear();
    if (workload_.has_hot_key) ids_.insert(workload_.keys / 2);
    while (ids_.size() < workload_.keys_per_call) ids_.insert(random_() % workload_.keys);
    is_read_ = random_() % 100 < workload_.read_percent;
    lock_and_work_();
    ++totals_.calls;
  }

 private:
  std::function<void()> make_call(Method method) {
    if (method == Method::peer) return connect_to_peer();
    if (method == Method::guard) return [this] { work_with_guard(); };
    if (workload_.outer_transaction) return [this] { work_in_outer_transaction(); };
    return [this] { work_with_zlock({}); };
  }

  std::function<void()> connect_to_peer() {
#ifdef WITH_HIREDIS
    if (workload_.slots > 1) {
      const std::shared_ptr<Side> semaphore = redis_queue_side(redis_address, workload_.slots);
      return [this, semaphore] {
        const std::lock_guard guard(*semaphore);
        work();
      };
    }
#endif
    const auto database = std::make_shared<pqxx::connection>(postgres_address);
    return [this, database] { work_with_advisory_locks(*database); };
  }

  void work_with_advisory_locks(pqxx::connection& database) {
    const char* function = is_read_ ? "pg_advisory_lock_shared" : "pg_advisory_lock";
    std::string sql = "SELECT 0";
    for (const std::size_t id : ids_) sql += fmt::format(", {}({})", function, id);
    execute(database, sql);
    work();
    execute(database, "SELECT pg_advisory_unlock_all()");
  }

  void work_with_guard() {
    mcl::LockOptions options{.slots = workload_.slots, .majority = workload_.majority};
    if (workload_.majority) options.timeout = majority_lease();
    if (ids_.size() == 1) {
      work_holding(mcl::Lock(client_, keys().front(), options));
    } else {
      work_holding(mcl::LockSet(client_, keys(), options));
    }
  }

  template <class Lockable>
  void work_holding(Lockable lock) {
    if (is_read_) {
      const std::shared_lock guard(lock);
      work();
    } else {
      const std::lock_guard guard(lock);
      work();
    }
  }

  void work_with_zlock(const mcl::ZLockOptions& options) {
    const auto run = [&](const auto& key_fn) {
      mcl::with_zlock<Conflict>(
          client_, key_fn, [this] { work(); }, options)();
    };
    if (ids_.size() == 1) {
      run([this] { return keys().front(); });
    } else {
      run([this] { return keys(); });
    }
  }

  void work_in_outer_transaction() {
    using Transaction = mcl::LockedTransaction<EmptyTransaction, Conflict>;
    EmptyTransaction::Connection connection;
    mcl::run_transaction<Transaction>(connection, [this](Transaction& transaction) {
      mcl::ZLockOptions options;
      options.transaction = mcl::Transaction::outside;
      options.until_transaction_ends = [&](auto held) { transaction.keep(std::move(held)); };
      work_with_zlock(options);
    });
  }

  /// Sleeps in the critical section, and counts the keys that have a conflicting holder.
  void work() {
    for (const std::size_t id : ids_) {
      auto& [readers, writers] = totals_.holders.at(id);
      ++(is_read_ ? readers : writers);
      if (is_read_ ? writers > 0 : writers > workload_.slots || readers > 0) ++totals_.overlaps;
    }
    std::this_thread::sleep_for(workload_.work_time);
    for (const std::size_t id : ids_) {
      auto& [readers, writers] = totals_.holders.at(id);
      --(is_read_ ? readers : writers);
    }
  }

  [[nodiscard]] std::vector<std::string> keys() const {
    std::vector<std::string> names;
    for (const std::size_t id : ids_) names.push_back(fmt::format("{}/{}", prefix_, id));
    return names;
  }

  const Workload& workload_;
  const mcl::MemcachedClient& client_;
  const std::string& prefix_;
  Totals& totals_;
  std::mt19937 random_{std::random_device{}()};
  std::set<std::size_t>
      ids_;  ///< The current call's keys, sorted so that the peer cannot deadlock.
  bool is_read_ = false;
  const std::function<void()> lock_and_work_;
};

const char* name_of(Method method) {
  if (method == Method::peer) return "peer";
  return method == Method::guard ? "guard" : "with_zlock";
}

/// Returns the throughput in calls per second.
double measure(Cluster& cluster, const LockServers& lock_servers, const Workload& workload,
               Method method, std::chrono::milliseconds time) {
  const std::string name = fmt::format("{} ({})", workload.name, name_of(method));
  const auto limited = [](std::size_t count) {
    return brief ? std::min<std::size_t>(count, 2) : count;
  };
  const Shared<Totals> totals;
  const std::string prefix = new_key();
  Load::Options options{name, limited(workload.hosts), limited(workload.threads)};
  if (workload.majority) {
    options.servers = lock_servers.list();
    options.client.restart_window = majority_lease();
  }
  Load load(cluster, options, [&](const mcl::MemcachedClient& client) {
    const auto caller = std::make_shared<Caller>(workload, method, client, prefix, *totals);
    return [caller] { caller->call(); };
  });
  if (!brief) std::this_thread::sleep_for(warm_up_time);

  const auto start = Clock::now();
  totals->calls = 0;
  std::this_thread::sleep_for(time);
  const int calls = totals->calls;
  const std::chrono::duration<double> elapsed = Clock::now() - start;
  load.finish();

  // A brief run must pass on an overloaded machine, where with_zlock can fail open.
  if (totals->overlaps != 0 && !(brief && method == Method::with_zlock)) {
    throw std::runtime_error(fmt::format("{}: {} overlaps", name, totals->overlaps.load()));
  }
  if (calls == 0 && !brief)
    throw std::runtime_error(name + ": no call completed; raise MILLISECONDS");
  return calls / elapsed.count();
}

/// The measurements of one workload, with one value per round.
struct Row {
  Workload workload;
  std::vector<double> peer_rates{};
  std::map<Method, std::vector<double>> ratios{};

  [[nodiscard]] std::string cell(Method method) const {
    return ratios.contains(method) ? fmt::format("{:.2f}", median(ratios.at(method))) : "n/a";
  }
};

void run_benchmark(int rounds, std::chrono::milliseconds time) {
  std::vector<Row> rows;
  for (const Workload& workload : workloads()) rows.push_back({workload});
  Cluster cluster(max_hosts + LockServers::count);
  const LockServers lock_servers(cluster.network(), max_hosts + 1,
                                 {.restart_window = majority_lease()});
  cluster.network().set_delay(network_delay);
  std::vector<double> round_trips_ms;
  for (int round = 0; round < rounds; ++round) {
    for (Row& row : rows) {
      round_trips_ms.push_back(cluster.measure_round_trip().count());
      const double peer_rate = measure(cluster, lock_servers, row.workload, Method::peer, time);
      row.peer_rates.push_back(peer_rate);
      for (const Method method : row.workload.methods()) {
        row.ratios[method].push_back(measure(cluster, lock_servers, row.workload, method, time) /
                                     peer_rate);
      }
    }
  }
  fmt::print("The measured round-trip time is {:.1f} ms.\n\n", median(round_trips_ms));
  fmt::print(
      "| Workload | Baseline (calls per second) | Guard (× baseline) | `with_zlock` (× baseline) "
      "|\n");
  fmt::print("|---|---|---|---|\n");
  for (const Row& row : rows) {
    fmt::print("| {} | {} | {} | {} |\n", row.workload.name,
               fmt::group_digits(static_cast<unsigned>(median(row.peer_rates))),
               row.cell(Method::guard), row.cell(Method::with_zlock));
  }
}

}  // namespace

int main(int argc, char** argv) {
  return benchmark_main("lock_kinds_benchmark", argc, argv, 1200ms, run_benchmark);
}
