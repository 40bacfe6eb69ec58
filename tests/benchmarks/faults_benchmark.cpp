// Whether with_zlock leaves a service worse off under a fault than no lock would. Four processes of
// four threads write random rows of an optimistic store. Prints their commits after each fault,
// relative to the same service without locks, their longest call, and how many calls throw the
// conflict after all attempts. It does so for the default settings, and for those of
// examples/handler. Exits with 1 if a call throws anything else.
//
// In that table the work sleeps, and the threads call in a loop. In a second one it computes, and
// requests arrive on their own schedule. So a burst, or the retries in an outage, can overload the
// service.
#include <sys/wait.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <functional>
#include <optional>
#include <random>
#include <span>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "requests.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using std::this_thread::sleep_for;

constexpr std::size_t processes = 4;
constexpr std::size_t threads = 4;
constexpr std::size_t rows = 50;
constexpr auto sleeping = 5ms;
constexpr double nested_share = 0.25;
const auto before_fault = brief ? 100ms : 2s;
const auto after_fault = brief ? 100ms : 10s;
const auto slow_call = brief ? 80ms : 8s;

struct Conflict {};

/// The figures of one thread.
struct Tally {
  std::atomic<long> commits{0};
  std::atomic<long> thrown_conflicts{0};
  std::atomic<Clock::time_point> call_began{Clock::now()};
  std::atomic<Clock::duration> longest_call{};
};

struct Board {
  std::array<std::atomic<long>, rows> versions{};
  std::array<Tally, processes * threads> tallies;
  std::atomic<bool> measuring{false};
  std::atomic<bool> nesting{false};
  std::atomic<bool> next_is_slow{false};
  std::atomic<std::size_t> rows_in_use{rows};
  std::atomic<bool> failed{false};
};

struct Figures {
  double commits = 0;
  double thrown_conflicts = 0;
  Seconds longest_call{};
};

/// Writing processes with a store and a memcached of their own.
class Service {
 public:
  /// Without `settings`, the writers take no locks.
  explicit Service(std::optional<Settings> settings) : settings_(std::move(settings)) {
    for (std::size_t process = 0; process < processes; ++process) {
      const pid_t child = in_child([&] { return run_process(process); });
      if (child < 0) throw std::runtime_error("fork failed");
      children_.push_back(child);
    }
  }
  ~Service() {
    for (const pid_t child : children_) kill(child, SIGKILL);
    for (const pid_t child : children_) waitpid(child, nullptr, 0);
  }

  LocalServer& server() { return server_; }
  void signal_first_process(int signal) { kill(children_.front(), signal); }
  void slow_down_one_call() { board_->next_is_slow = true; }
  void begin_nesting() { board_->nesting = true; }
  void write_only_two_rows() { board_->rows_in_use = 2; }
  void begin_measuring() { board_->measuring = true; }

  /// Leaves out the first process, because some faults stop it.
  [[nodiscard]] Figures figures() const {
    if (board_->failed) throw std::runtime_error("A CALL FAILED");
    Figures all;
    for (const Tally& tally : std::span(board_->tallies).subspan(threads)) {
      const auto unfinished = Clock::now() - tally.call_began.load();
      all.commits += static_cast<double>(tally.commits);
      all.thrown_conflicts += static_cast<double>(tally.thrown_conflicts);
      all.longest_call =
          std::max<Seconds>({all.longest_call, tally.longest_call.load(), unfinished});
    }
    return all;
  }

 private:
  /// Writes a row, and then the inner row by a nested call.
  using Write = std::function<void(std::size_t row, std::optional<std::size_t> inner)>;

  bool run_process(std::size_t process) const {
    Write write = [&](std::size_t row, std::optional<std::size_t> inner) {
      const bool is_slow = process == 0 && board_->next_is_slow.exchange(false);
      write_row(row, is_slow ? slow_call : sleeping);
      if (inner) write(*inner, std::nullopt);
    };
    const auto key = [](std::size_t row, auto /*inner*/) { return "rows/" + std::to_string(row); };
    if (settings_) {
      const mcl::MemcachedClient client(server_.address(), settings_->client);
      write = mcl::with_zlock<Conflict>(client, key, write, settings_->lock);
    }

    std::vector<std::jthread> writers;
    for (std::size_t thread = 0; thread < threads; ++thread) {
      writers.emplace_back([&, thread] { run_writer(process * threads + thread, write); });
    }
    return true;
  }

  void run_writer(std::size_t writer, const Write& write) const try {
    Tally& tally = board_->tallies[writer];
    std::mt19937_64 random(writer);
    std::bernoulli_distribution is_nested(nested_share);
    for (;;) {
      std::uniform_int_distribution<std::size_t> any_row(0, board_->rows_in_use - 1);
      const std::size_t row = any_row(random);
      std::optional<std::size_t> inner;
      if (board_->nesting && is_nested(random)) inner = any_row(random);
      const auto began = Clock::now();
      tally.call_began = began;
      const long conflicts = conflicts_until_committed([&] { write(row, inner); });
      if (!board_->measuring) continue;
      ++tally.commits;
      tally.thrown_conflicts += conflicts;
      tally.longest_call = std::max(tally.longest_call.load(), Clock::now() - began);
    }
  } catch (const std::exception& error) {
    std::fprintf(stderr, "in a writer: %s\n", error.what());
    board_->failed = true;
  }

  void write_row(std::size_t row, Clock::duration work) const {
    long seen = board_->versions[row];
    sleep_for(work);
    if (!board_->versions[row].compare_exchange_strong(seen, seen + 1)) throw Conflict();
  }

  static long conflicts_until_committed(const std::function<void()>& call) {
    for (long conflicts = 0;; ++conflicts) {
      try {
        call();
        return conflicts;
      } catch (const Conflict&) {  // the next attempt follows
      }
    }
  }

  std::optional<Settings> settings_;
  LocalServer server_{{"-t1"}};
  Shared<Board> board_;
  std::vector<pid_t> children_;
};

struct Fault {
  const char* name;
  void (*strike)(Service&);
};
constexpr std::array faults{
    Fault{"none", [](Service&) {}},
    Fault{"one call is slow", [](Service& service) { service.slow_down_one_call(); }},
    Fault{"memcached is killed", [](Service& service) { service.server().stop(); }},
    Fault{"the same, with two hot rows",
          [](Service& service) {
            service.server().stop();
            service.write_only_two_rows();
          }},
    Fault{"memcached hangs", [](Service& service) { service.server().pause(); }},
    Fault{"a writer is killed", [](Service& service) { service.signal_first_process(SIGKILL); }},
    Fault{"a writer is suspended", [](Service& service) { service.signal_first_process(SIGSTOP); }},
    Fault{"nested calls in any order", [](Service& service) { service.begin_nesting(); }}};

struct Comparison {
  Figures unlocked;
  Figures defaults;
  Figures handler;
};

/// Runs the three services at the same time, so that a drift of the machine's speed affects all.
Comparison compare(const Fault& fault) {
  Service unlocked(std::nullopt);
  Service defaults(Settings{});
  Service handler(handler_settings);
  sleep_for(before_fault);
  for (Service* service : {&unlocked, &defaults, &handler}) {
    fault.strike(*service);
    service->begin_measuring();
  }
  sleep_for(after_fault);
  return {unlocked.figures(), defaults.figures(), handler.figures()};
}

void print_row(const char* fault, const char* settings, const Figures& locked,
               const Figures& unlocked) {
  const double calls = locked.commits + locked.thrown_conflicts;
  std::printf("%-28s %-9s %5.3f of %5.0f %11.2f s %15.1f %%\n", fault, settings,
              locked.commits / unlocked.commits, unlocked.commits, locked.longest_call.count(),
              100 * locked.thrown_conflicts / calls);
}

// The second table. Its rates are for each process, and its usual load needs one core at most.

constexpr int burst_row = 0;
constexpr int hot_rows = 2;  // they get half of the usual requests
constexpr int last_row = hot_rows + static_cast<int>(rows);
const auto computing = brief ? 100us : 3ms;
const auto overload_length = brief ? 50ms : 8s;

struct Overload {
  const char* name;
  int usual_per_second;
  int burst_per_second = 0;
  bool server_hangs = false;
};
constexpr std::array overloads{
    Overload{.name = "none", .usual_per_second = 76},
    Overload{.name = "memcached hangs", .usual_per_second = 76, .server_hangs = true},
    Overload{.name = "a burst on one row", .usual_per_second = 40, .burst_per_second = 150}};

using Versions = std::array<std::atomic<long>, last_row + 1>;

void serve_by_computing(const Schedule& schedule, Versions& versions, const LocalServer& server,
                        const std::optional<Settings>& settings) {
  const auto attempt = [&](int row) {
    std::atomic<long>& version = versions.at(static_cast<std::size_t>(row));
    long seen = version;
    compute_for(computing);
    if (!version.compare_exchange_strong(seen, seen + 1)) throw Conflict();
  };

  std::function<void(int)> write = [&](int row) {
    retry_unlocked<Conflict>([&] { attempt(row); });
  };
  if (settings) {
    const mcl::MemcachedClient client(server.address(), settings->client);
    const auto key = [](int row) { return "rows/" + std::to_string(row); };
    write = mcl::with_zlock<Conflict>(client, key, attempt, settings->lock);
  }
  schedule.serve(
      [&](const Request& request) { return status_of<Conflict>([&] { write(request.row); }); });
}

/// Runs one service alone, because several would take the cores from each other.
void report(const Overload& overload, const char* side, const std::optional<Settings>& settings) {
  LocalServer server({"-t1"});
  const Shared<Versions> versions;
  const auto begin = Clock::now();
  const auto fault_time = begin + before_fault;
  const auto length = before_fault + overload_length;
  const Stream hot{begin, length, overload.usual_per_second / 2, 1, hot_rows};
  const Stream cold{begin, length, overload.usual_per_second / 2, hot_rows + 1, last_row};
  const Stream burst{fault_time, overload_length, overload.burst_per_second, burst_row, burst_row};
  const std::array streams{hot, cold, burst};
  const std::array<Schedule, processes> schedules{Schedule(streams, 1), Schedule(streams, 2),
                                                  Schedule(streams, 3), Schedule(streams, 4)};

  const auto serve = [&](const Schedule& schedule) {
    serve_by_computing(schedule, *versions, server, settings);
  };
  run_processes(schedules, serve, [&] {
    std::this_thread::sleep_until(fault_time);
    if (overload.server_hangs) server.pause();
  });

  const Stream usual{fault_time, overload_length, overload.usual_per_second, 1, last_row};
  std::printf("%-19s %-9s %-6s", overload.name, side, "usual");
  print_outcome(outcome_of(usual, schedules));
  if (overload.burst_per_second == 0) return;
  std::printf("%-19s %-9s %-6s", "", "", "burst");
  print_outcome(outcome_of(burst, schedules));
}

}  // namespace

int main() try {
  std::puts("with_zlock; commits are a share of those without locks");
  std::printf("%-28s %-9s %14s %13s %17s\n", "fault", "settings", "commits", "longest call",
              "calls that throw");
  for (const Fault& fault : faults) {
    const auto [unlocked, defaults, handler] = compare(fault);
    print_row(fault.name, "defaults", defaults, unlocked);
    print_row("", "handler", handler, unlocked);
  }

  std::puts("\nwork that computes; the requests that arrive during the fault");
  std::printf("%-19s %-9s %-6s%s\n", "fault", "settings", "rows", outcome_heading);
  for (const Overload& overload : overloads) {
    report(overload, "no lock", std::nullopt);
    report(overload, "defaults", Settings{});
    report(overload, "handler", handler_settings);
  }
} catch (const std::exception& error) {
  std::fprintf(stderr, "%s\n", error.what());
  return 1;
}
