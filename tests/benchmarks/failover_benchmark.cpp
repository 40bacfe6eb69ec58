// How long nobody gets a MajorityLock when a server fails. Four processes hold one key for 1 ms
// each, while each of three servers is killed, hangs, or restarts in turn. Another key is held all
// the time. Exits with 1 if that lock is lost, an acquire fails, or two processes hold the key at
// once.
#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <mutex>
#include <span>
#include <string>
#include <thread>
#include <vector>

#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;
using Milliseconds = std::chrono::duration<double, std::milli>;
using std::this_thread::sleep_for;

constexpr auto lease = 3s;
const auto operation_timeout = brief ? 2s : 200ms;
const auto outage = brief ? 100ms : lease + 1s;
/// Until the restart guard is open, and holders are back. A brief run does not wait for that, so it
/// strikes only one of the servers.
const auto recovery = brief ? 100ms : 2 * lease + 1s;

struct Board {
  std::atomic<bool> stop{false};
  std::atomic<int> inside{0};
  std::atomic<long> acquisitions{0};
  std::atomic<Clock::time_point> released{Clock::now()};
  std::atomic<Clock::duration> longest_pause{};
};

mcl::MajorityLock lock_of(const std::string& servers, const char* key) {
  const mcl::MemcachedClient client(
      servers, {.operation_timeout = operation_timeout, .restart_window = lease});
  return mcl::MajorityLock(client, key, {.timeout = lease, .renew = true});
}

/// Returns false if another process held the lock at the same time.
bool take_turns(mcl::MajorityLock lock, Board& board) {
  while (!board.stop) {
    const std::lock_guard held(lock);
    if (++board.inside != 1) return false;
    board.longest_pause =
        std::max(board.longest_pause.load(), Clock::now() - board.released.load());
    ++board.acquisitions;
    sleep_for(1ms);
    board.released = Clock::now();
    --board.inside;
  }
  return true;
}

struct Fault {
  const char* name;
  void (*strike)(LocalServer&);
};
constexpr std::array faults{Fault{"none", [](LocalServer&) {}},
                            Fault{"killed",
                                  [](LocalServer& server) {
                                    server.stop();
                                    sleep_for(outage);
                                    server.start();
                                  }},
                            Fault{"hangs",
                                  [](LocalServer& server) {
                                    server.pause();
                                    sleep_for(outage);
                                    server.resume();
                                  }},
                            Fault{"restarts", [](LocalServer& server) {
                                    server.stop();
                                    server.start();
                                  }}};

void measure(const Fault& fault, std::array<LocalServer, 3>& servers, Board& board) {
  const auto began = Clock::now();
  board.acquisitions = 0;
  std::printf("%-10s", fault.name);
  for (LocalServer& server : std::span(servers).first(brief ? 1 : servers.size())) {
    board.longest_pause = 0s;
    fault.strike(server);
    sleep_for(recovery);
    const auto unended = Clock::now() - board.released.load();
    std::printf(" %8.1f", Milliseconds(std::max(board.longest_pause.load(), unended)).count());
  }
  const std::chrono::duration<double> took = Clock::now() - began;
  std::printf(" %26.0f\n", static_cast<double>(board.acquisitions) / took.count());
}

Milliseconds time_to_lock(mcl::MajorityLock& lock) {
  const auto began = Clock::now();
  const std::lock_guard held(lock);
  return Clock::now() - began;
}

}  // namespace

int main() {
  std::array<LocalServer, 3> servers;
  const auto list = servers[0].address() + "," + servers[1].address() + "," + servers[2].address();
  const Shared<Board> board;
  std::vector<pid_t> children(4);
  for (pid_t& child : children) {
    child = in_child([&] { return take_turns(lock_of(list, "contended"), *board); });
  }
  auto kept = lock_of(list, "kept");
  kept.lock();
  auto idle = lock_of(list, "idle");
  time_to_lock(idle);
  sleep_for(lease);  // until the restart guard is open for all processes

  std::puts("fault      longest pause by server, ms     acquisitions a second");
  for (const Fault& fault : faults) measure(fault, servers, *board);
  std::printf("a client that was idle meanwhile waits for %.1f ms\n", time_to_lock(idle).count());

  board->stop = true;
  const bool took_turns = std::all_of(children.begin(), children.end(), ended_well);
  const bool is_kept = kept.release() == mcl::Release::released;
  std::puts(took_turns ? "one holder at a time, no error" : "TWO HOLDERS, OR AN ERROR");
  std::puts(is_kept ? "the other lock was kept" : "THE OTHER LOCK WAS LOST");
  return took_turns && is_kept ? 0 : 1;
}
