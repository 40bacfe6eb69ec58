// What a fault costs the callers of examples/handler. Two processes answer requests that arrive on
// their own schedule, on a real PostgreSQL. The faults of a writer strike the first process. Prints
// what became of the requests of the second, and the lost updates and the log lines of both. Exits
// with 1 if an update is lost or a process ends unexpectedly, and judges no timing.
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
#include <optional>
#include <pqxx/pqxx>
#include <set>
#include <span>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "delay_line.hpp"
#include "handler/handler.hpp"
#include "measure.hpp"
#include "requests.hpp"
#include "support/child.hpp"
#include "support/local_postgres.hpp"
#include "support/local_server.hpp"
#include "support/temporary_directory.hpp"

namespace {

using namespace std::chrono_literals;
using std::this_thread::sleep_for;
using std::this_thread::sleep_until;

constexpr int rows = 52;
constexpr int hot_rows = 2;  // they get half of the requests
constexpr auto computing = 3ms;
constexpr int per_second = 150;  // requests to each process
const auto length = brief ? 200ms : 12s;
const auto before_fault = brief ? 50ms : 2s;
const auto slow_call = brief ? 100ms : 8s;
const auto restart = brief ? 20ms : 2s;
const auto sickness = brief ? 100ms : 8s;  // of a slow or a starved server

/// Lets the server run for a tenth of each 100 ms, as a limit of its processor time would.
void starve(LocalServer& server) {
  const auto begin = Clock::now();
  for (auto period = begin; period < begin + sickness; period += 100ms) {
    server.pause();
    sleep_until(period + 90ms);
    server.resume();
    sleep_until(period + 100ms);
  }
}

struct Fault {
  const char* name;
  void (*in_call)() = nullptr;  ///< Runs once, in a call of the first process for a hot row.
  void (*at_server)(LocalServer&) = nullptr;
  bool kills_writer = false;
  std::chrono::milliseconds delay{};  ///< Of the answers of memcached.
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
    Fault{.name = "memcached hangs", .at_server = [](LocalServer& server) { server.pause(); }},
    // One delay is within the handler's timeouts, and one is beyond them.
    Fault{.name = "answers 25 ms late", .delay = 25ms},
    Fault{.name = "answers 100 ms late", .delay = 100ms},
    Fault{.name = "memcached is starved", .at_server = starve}};

/// Answers all requests. Each attempt calls `during_work` between its read and its write.
void serve(AccountHandler& handler, const Schedule& schedule, const auto& during_work) {
  schedule.serve([&](Request& request) {
    return handler.handle(request.row, [&](long balance) {
      during_work(request);
      sleep_for(computing);
      request.written = balance + 1;
      return request.written;
    });
  });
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
      if (request.status != http::ok) continue;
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
  // The other faults have no relay, because it would accept connections for a dead server.
  std::optional<DelayLine> line;
  if (fault.delay > 0ms) line.emplace(server.port(), 0ms);
  const std::string servers = line ? "127.0.0.1:" + std::to_string(line->port()) : server.address();

  const TemporaryDirectory directory;
  const std::string log_path = directory.path() + "/log";
  const auto fault_time = schedules[0].requests().front().arrival + before_fault;
  const auto start = [&](const Schedule& schedule, void (*in_call)()) {
    return in_child([&] {
      const int log = open(log_path.c_str(), O_WRONLY | O_CREAT | O_APPEND, 0600);
      if (log < 0 || dup2(log, STDERR_FILENO) < 0) return false;
      AccountHandler handler(database.address(), servers);
      std::atomic<bool> pending = in_call != nullptr;
      serve(handler, schedule, [&](const Request& request) {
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
  if (line) {
    line->set_delay(fault.delay);
    sleep_for(sickness);
    line->set_delay(0ms);
  }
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
  const std::array streams{Stream{begin, length, per_second / 2, 1, hot_rows},
                           Stream{begin, length, per_second / 2, hot_rows + 1, rows}};
  const std::array schedules{Schedule(streams, 1), Schedule(streams, 2)};
  const std::string log = run_service(database, server, fault, schedules);

  const Stream all{begin, length, per_second, 1, rows};
  const int lost = lost_updates(database, schedules);
  std::printf("%-20s %12d %9td ", fault.name, lost, std::count(log.begin(), log.end(), '\n'));
  print_outcome(outcome_of(all, std::span(schedules).last(1)));
  std::fflush(stdout);
  std::fputs(log.c_str(), stderr);
  if (lost > 0) throw std::runtime_error("AN UPDATE WAS LOST");
}

}  // namespace

int main() try {
  const LocalPostgres database;
  query(database, "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL)");
  std::printf("%-20s %12s %9s %s\n", "fault", "lost updates", "log lines", outcome_heading);
  std::fflush(stdout);  // or a child could write the buffer again
  for (const Fault& fault : faults) report(database, fault);
} catch (const std::exception& error) {
  std::fprintf(stderr, "%s\n", error.what());
  return 1;
}
