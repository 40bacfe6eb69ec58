// Shared locks, slots, several keys, and a worker's change of leader, each beside its plain
// alternative. The sides take turns in one run, and the medians of the rounds are printed.
//
//   modes_benchmark [ROUNDS [MILLISECONDS]]
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <memory>
#include <random>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/local_server.hpp"

namespace {

namespace mcl = memcachedlock;
using Clock = std::chrono::steady_clock;
using std::chrono::microseconds;
using std::chrono::milliseconds;
using std::chrono::nanoseconds;

constexpr std::size_t max_actors = 32;

std::int64_t now_ns() { return nanoseconds(Clock::now().time_since_epoch()).count(); }

/// Acquires and releases once, and calls `hold` in between.
using Turn = std::function<void(const std::function<void()>& hold)>;
/// Called once in each process.
using MakeTurn = std::function<Turn(const mcl::MemcachedClient& client)>;

struct Side {
  std::string name;
  MakeTurn make;
};

struct Board {
  std::atomic<int> ready{0};
  std::atomic<bool> go{false};
  std::atomic<bool> stop{false};
  struct Actor {
    std::int64_t count;
    std::int64_t max_wait_ns;
    std::int64_t wait_ns;
  };
  std::array<Actor, max_actors> actors{};
};

struct Figures {
  double per_second = 0;
  double commands = 0;
  double wait_us = 0;  // the mean
  double longest_ms = 0;
  double record = 0;  // bytes, the longest that was seen
};

void act(Board& board, std::size_t number, const std::string& address, const Side& side,
         microseconds hold_time) {
  prctl(PR_SET_TIMERSLACK, 1);
  const mcl::MemcachedClient client(address);
  const Turn turn = side.make(client);
  turn([] {});  // connects
  ++board.ready;
  while (!board.go) std::this_thread::sleep_for(milliseconds(1));
  Board::Actor& mine = board.actors.at(number);
  while (!board.stop) {
    const std::int64_t asked = now_ns();
    std::int64_t got = asked;
    turn([&] {
      got = now_ns();
      if (hold_time.count() > 0) std::this_thread::sleep_for(hold_time);
    });
    ++mine.count;
    mine.wait_ns += got - asked;
    mine.max_wait_ns = std::max(mine.max_wait_ns, got - asked);
  }
}

double commands_of(const LocalServer& server) {
  return static_cast<double>(server.counted({"cmd_get", "cmd_set"}));
}

Figures run(const Side& side, std::size_t actors, microseconds hold, milliseconds time) {
  const LocalServer server;
  const Shared<Board> board;
  std::vector<pid_t> children;
  for (std::size_t i = 0; i < actors; ++i) {
    const pid_t child = fork();
    if (child == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      try {
        act(*board, i, server.address(), side, hold);
        std::_Exit(0);
      } catch (const std::exception& error) {
        std::fprintf(stderr, "%s: %s\n", side.name.c_str(), error.what());
        std::_Exit(1);
      }
    }
    children.push_back(child);
  }
  while (board->ready < static_cast<int>(actors)) std::this_thread::sleep_for(milliseconds(1));
  const double before = commands_of(server);
  const auto started = Clock::now();
  board->go = true;
  Figures figures;
  while (Clock::now() < started + time) {
    figures.record =
        std::max(figures.record, static_cast<double>(server.get("memcachedlock:one").size()));
    std::this_thread::sleep_for(milliseconds(5));
  }
  const double took =
      std::chrono::duration_cast<std::chrono::duration<double>>(Clock::now() - started).count();
  double count = 0;
  double waited = 0;
  for (const auto& actor : board->actors) count += static_cast<double>(actor.count);
  const double asked = commands_of(server) - before;
  board->stop = true;
  for (const pid_t child : children) {
    int status = 0;
    waitpid(child, &status, 0);
    if (status != 0) std::exit(1);
  }
  std::int64_t longest = 0;
  double all = 0;
  for (const auto& actor : board->actors) {
    waited += static_cast<double>(actor.wait_ns);
    all += static_cast<double>(actor.count);
    longest = std::max(longest, actor.max_wait_ns);
  }
  figures.per_second = count / took;
  figures.commands = asked / count;
  figures.wait_us = waited / all / 1e3;
  figures.longest_ms = static_cast<double>(longest) / 1e6;
  return figures;
}

Side with_options(const std::string& name, const mcl::LockOptions& options) {
  return {name, [options](const mcl::MemcachedClient& client) -> Turn {
            auto lock = std::make_shared<mcl::Lock>(client, "one", options);
            return [lock](const std::function<void()>& hold) {
              lock->lock();
              hold();
              lock->unlock();
            };
          }};
}

/// One turn in ten is a writer's.
Side nine_to_one() {
  return {"nine readers to a writer", [](const mcl::MemcachedClient& client) -> Turn {
            auto lock = std::make_shared<mcl::Lock>(client, "one");
            auto random = std::make_shared<std::minstd_rand>(static_cast<unsigned>(getpid()));
            return [lock, random](const std::function<void()>& hold) {
              if ((*random)() % 10 == 0) {
                lock->lock();
              } else {
                lock->lock_shared();
              }
              hold();
              lock->unlock();
            };
          }};
}

Side set_of(const std::vector<std::string>& keys) {
  return {"a set of " + std::to_string(keys.size()),
          [keys](const mcl::MemcachedClient& client) -> Turn {
            auto set = std::make_shared<mcl::LockSet>(client, keys);
            return [set](const std::function<void()>& hold) {
              set->lock();
              hold();
              set->unlock();
            };
          }};
}

Side one_after_the_other() {
  return {"two locks", [](const mcl::MemcachedClient& client) -> Turn {
            auto one = std::make_shared<mcl::Lock>(client, "one");
            auto two = std::make_shared<mcl::Lock>(client, "two");
            return [one, two](const std::function<void()>& hold) {
              one->lock();
              two->lock();
              hold();
              two->unlock();
              one->unlock();
            };
          }};
}

void compare(std::size_t actors, microseconds hold, const std::vector<Side>& sides, int rounds,
             milliseconds time) {
  std::vector<std::vector<Figures>> all(sides.size());
  for (int round = 0; round < rounds; ++round) {
    for (std::size_t at = 0; at < sides.size(); ++at) {
      all[at].push_back(run(sides[at], actors, hold, time));
    }
  }
  const double first = median(all[0], &Figures::per_second);
  for (std::size_t at = 0; at < sides.size(); ++at) {
    const auto value = [&](double Figures::*member) { return median(all[at], member); };
    std::printf("%9zu %8ld  %-26s %10.0f %7.2f %9.1f %10.1f %9.1f %8.0f\n", actors,
                static_cast<long>(hold.count()), sides[at].name.c_str(),
                value(&Figures::per_second), value(&Figures::per_second) / first,
                value(&Figures::commands), value(&Figures::wait_us), value(&Figures::longest_ms),
                value(&Figures::record));
  }
  std::fflush(stdout);
}

/// Prints the time from the end of one leader to the begin of the next, in another process.
void change_of_leader() {
  const LocalServer server;
  constexpr std::size_t changes = 50;
  struct Times {
    std::atomic<std::int64_t> stopped{0};
    std::atomic<int> leaders{0};
    std::atomic<std::size_t> count{0};
    std::array<std::int64_t, changes> took{};
  };
  const Shared<Times> times;
  std::vector<pid_t> children;
  for (int i = 0; i < 2; ++i) {
    const pid_t child = fork();
    if (child == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      const mcl::MemcachedClient client(server.address());
      mcl::WorkerOptions options;
      options.pause = milliseconds(1);
      const mcl::LockedWorker worker(
          client, "one",
          [&](const mcl::Lease&) {
            const std::int64_t before = times->stopped.exchange(0);
            if (before != 0 && times->count < changes) {
              times->took.at(times->count++) = now_ns() - before;
            }
            std::this_thread::sleep_for(milliseconds(5));
            times->stopped = now_ns();
          },
          options);
      while (times->count < changes) std::this_thread::sleep_for(milliseconds(1));
      std::_Exit(0);
    }
    children.push_back(child);
  }
  for (const pid_t child : children) waitpid(child, nullptr, 0);
  auto& took = times->took;
  std::sort(took.begin(), took.end());
  std::printf("a worker's change of leader: median %.0f us, 95th percentile %.0f us\n",
              static_cast<double>(took[changes / 2]) / 1e3,
              static_cast<double>(took[changes * 95 / 100]) / 1e3);
}

}  // namespace

int main(int argc, char** argv) {
  const int rounds = std::max(argc > 1 ? std::atoi(argv[1]) : 5, 1);
  const milliseconds time(argc > 2 ? std::atoi(argv[2]) : 400);
  mcl::LockOptions shared;
  shared.mode = mcl::Mode::shared;
  mcl::LockOptions slots;
  slots.slots = 4;
  const Side exclusive = with_options("exclusive", {});
  std::printf("%9s %8s  %-26s %10s %7s %9s %10s %9s %8s\n", "processes", "hold us", "side",
              "acq./s", "ratio", "commands", "wait us", "most ms", "record");
  for (const int hold : {0, 1'000}) {
    for (const std::size_t actors : {1U, 8U, 24U}) {
      if (brief && (hold == 0 || actors != 8)) continue;
      compare(actors, microseconds(hold),
              {exclusive, with_options("shared", shared), nine_to_one(),
               with_options("four slots", slots)},
              rounds, time);
    }
  }
  compare(1, {}, {exclusive, set_of({"one", "two"}), one_after_the_other()}, rounds, time);
  change_of_leader();
  return 0;
}
