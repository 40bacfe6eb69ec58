// What a fault costs the callers of examples/handler. Two processes answer requests that arrive on
// their own schedule, on a real PostgreSQL. The faults of a writer strike the first process. Prints
// the failed requests and the longest request of the second, and the lost updates and the log lines
// of both. Exits with 1 if an update is lost or a process ends unexpectedly, and judges no timing.
#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <fstream>
#include <iterator>
#include <pqxx/pqxx>
#include <random>
#include <set>
#include <span>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "handler/handler.hpp"
#include "measure.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_postgres.hpp"
#include "support/local_server.hpp"
#include "support/temporary_directory.hpp"

namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;
using Seconds = std::chrono::duration<double>;
using std::this_thread::sleep_for;
using std::this_thread::sleep_until;

constexpr int threads = 16;
constexpr int rows = 52;
constexpr int hot_rows = 2;  // they get half of the requests
constexpr auto computing = 3ms;
constexpr std::size_t per_second = 150;  // requests to each process
constexpr std::size_t most_requests = 12 * per_second;
const std::size_t request_count = brief ? 30 : most_requests;
const auto before_fault = brief ? 50ms : 2s;
const auto slow_call = brief ? 100ms : 8s;
const auto restart = brief ? 20ms : 2s;

struct Fault {
  const char* name;
  void (*in_call)() = nullptr;  ///< Runs once, in a call of the first process for a hot row.
  void (*at_server)(LocalServer&) = nullptr;
  bool kills_writer = false;
};
constexpr std::array faults{
    Fault{.name = "none"},
    Fault{.name = "one call is slow", .in_call = [] { sleep_for(slow_call); }},
    Fault{.name = "a writer is killed", .in_call = [] { raise(SIGKILL); }, .kills_writer = true},
    Fault{.name = "memcached is killed", .at_server = [](LocalServer& server) { server.stop(); }},
    Fault{.name = "memcached restarts",
          .at_server =
              [](LocalServer& server) {
                server.stop();
                sleep_for(restart);
                server.start();
              }},
    Fault{.name = "memcached hangs", .at_server = [](LocalServer& server) { server.pause(); }}};

struct Request {
  Clock::time_point arrival;
  int row = 0;
  long written = 0;  ///< The balance that its last attempt has computed.
  int status = 0;
  Seconds duration{};  ///< From the arrival, so it includes the wait for a thread.
};

/// The requests to one process: a Poisson stream, in memory that the parent can read.
class Schedule {
 public:
  Schedule(Clock::time_point time, unsigned seed) {
    std::mt19937 random(seed);
    std::exponential_distribution<double> gap(per_second);
    std::bernoulli_distribution is_hot(0.5);
    std::uniform_int_distribution hot(1, hot_rows);
    std::uniform_int_distribution cold(hot_rows + 1, rows);
    for (Request& request : requests()) {
      time += std::chrono::duration_cast<Clock::duration>(Seconds(gap(random)));
      request = {.arrival = time, .row = is_hot(random) ? hot(random) : cold(random)};
    }
  }

  [[nodiscard]] std::span<Request> requests() const { return {memory_->data(), request_count}; }

 private:
  Shared<std::array<Request, most_requests>> memory_;
};

/// Answers all requests. Each attempt calls `during_work` between its read and its write.
void serve(AccountHandler& handler, std::span<Request> requests, const auto& during_work) {
  std::atomic<std::size_t> next = 0;
  const auto answer_requests = [&] {
    for (std::size_t index = next++; index < requests.size(); index = next++) {
      Request& request = requests[index];
      sleep_until(request.arrival);
      request.status = handler.handle(request.row, [&](long balance) {
        during_work(request);
        sleep_for(computing);
        request.written = balance + 1;
        return request.written;
      });
      request.duration = Clock::now() - request.arrival;
    }
  };
  std::array<std::jthread, threads> workers;
  for (std::jthread& worker : workers) worker = std::jthread(answer_requests);
}

pqxx::result query(const LocalPostgres& database, const std::string& sql) {
  pqxx::connection connection(database.address());
  return pqxx::nontransaction(connection).exec(sql);
}

/// Counts the confirmed requests whose balance another one has written too, or the table has not
/// reached. A sum would not do, because a killed writer may commit without confirming it.
int lost_updates(const LocalPostgres& database, std::span<const Schedule> schedules) {
  std::vector<long> balances;
  for (const auto& row : query(database, "SELECT balance FROM accounts ORDER BY id")) {
    balances.push_back(row[0].as<long>());
  }

  std::set<std::pair<int, long>> seen;
  int lost = 0;
  for (const Schedule& schedule : schedules) {
    for (const Request& request : schedule.requests()) {
      if (request.status != 200) continue;
      const bool is_unique = seen.emplace(request.row, request.written).second;
      const long balance = balances.at(static_cast<std::size_t>(request.row - 1));
      if (!is_unique || request.written > balance) ++lost;
    }
  }
  return lost;
}

/// Runs a process for each schedule, under the fault. Returns their standard error.
std::string run_service(const LocalPostgres& database, LocalServer& server, const Fault& fault,
                        std::span<const Schedule, 2> schedules) {
  const TemporaryDirectory directory;
  const std::string log_path = directory.path() + "/log";
  const auto fault_time = schedules[0].requests().front().arrival + before_fault;
  const auto start = [&](const Schedule& schedule, void (*in_call)()) {
    return in_child([&] {
      const int log = open(log_path.c_str(), O_WRONLY | O_CREAT | O_APPEND, 0600);
      if (log < 0 || dup2(log, STDERR_FILENO) < 0) return false;
      AccountHandler handler(database.address(), server.address());
      std::atomic<bool> pending = in_call != nullptr;
      serve(handler, schedule.requests(), [&](const Request& request) {
        const bool is_target = request.arrival >= fault_time && request.row <= hot_rows;
        if (is_target && pending.exchange(false)) in_call();
      });
      return !pending;
    });
  };

  const pid_t victim = start(schedules[0], fault.in_call);
  const pid_t survivor = start(schedules[1], nullptr);
  sleep_until(fault_time);
  if (fault.at_server != nullptr) fault.at_server(server);
  const bool victim_as_planned = ended_well(victim) != fault.kills_writer;
  const bool survived = ended_well(survivor);

  std::ifstream file(log_path);
  std::string log(std::istreambuf_iterator<char>(file), {});
  if (!victim_as_planned || !survived) throw std::runtime_error("A PROCESS FAILED\n" + log);
  return log;
}

void report(const LocalPostgres& database, const Fault& fault) {
  query(database, "TRUNCATE accounts; INSERT INTO accounts SELECT generate_series(1, " +
                      std::to_string(rows) + "), 0; ANALYZE accounts");
  LocalServer server({"-t1"});
  const auto begin = Clock::now() + 50ms;  // the processes start meanwhile
  const std::array schedules{Schedule(begin, 1), Schedule(begin, 2)};
  const std::string log = run_service(database, server, fault, schedules);

  int failed = 0;
  Seconds longest{};
  for (const Request& request : schedules[1].requests()) {
    if (request.status != 200) ++failed;
    longest = std::max(longest, request.duration);
  }
  const int lost = lost_updates(database, schedules);
  std::printf("%-20s %7d of %4zu %14.2f s %13d %10td\n", fault.name, failed, request_count,
              longest.count(), lost, std::count(log.begin(), log.end(), '\n'));
  std::fflush(stdout);
  std::fputs(log.c_str(), stderr);
  if (lost > 0) throw std::runtime_error("AN UPDATE WAS LOST");
}

}  // namespace

int main() try {
  const LocalPostgres database;
  query(database, "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL)");
  std::printf("%-20s %15s %16s %13s %10s\n", "fault", "failed requests", "longest request",
              "lost updates", "log lines");
  std::fflush(stdout);  // or a child could write the buffer again
  for (const Fault& fault : faults) report(database, fault);
} catch (const std::exception& error) {
  std::fprintf(stderr, "%s\n", error.what());
  return 1;
}
