// Fails if ForkGuarded does not wake a thread that begins to wait just as it is unlocked. This is a
// program of its own, because without optimization every atomic store is sequentially consistent.
#include <atomic>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <thread>
#include <vector>

#include "platform/fork_guarded.hpp"

using namespace std::chrono_literals;
using std::chrono::steady_clock;

int main() {
  constexpr std::size_t cache_line = 128;
  alignas(cache_line) memcachedlock::detail::ForkGuarded<int> guarded;
  alignas(cache_line) std::atomic<long> locked_round = 0;
  alignas(cache_line) std::atomic<long> waiting_round = 0;
  alignas(cache_line) std::atomic<long> finished_round = 0;
  const std::jthread waiter([&](const std::stop_token& stop) {
    for (long round = 1;; ++round) {
      while (locked_round != round) {
        if (stop.stop_requested()) return;
      }
      waiting_round = round;
      (void)guarded.lock();
      finished_round = round;
    }
  });

  std::vector<char> cold_memory(std::size_t{64} << 20, 1);
  std::minstd_rand random;
  long round = 0;
  for (const auto end = steady_clock::now() + 3s; steady_clock::now() < end;) {
    {
      const auto held = guarded.lock();
      locked_round = ++round;
      while (waiting_round != round) continue;
      const auto until = steady_clock::now() + random() % 4'000 * 1ns;
      while (steady_clock::now() < until) continue;
      // The CPU cannot publish the unlock before these slow writes.
      for (int line = 0; line < 8; ++line) cold_memory[random() % cold_memory.size()] = 2;
    }
    for (const auto limit = steady_clock::now() + 30s; finished_round != round;) {
      if (steady_clock::now() < limit) continue;
      std::fprintf(stderr, "the waiter was not woken in round %ld\n", round);
      std::_Exit(EXIT_FAILURE);
    }
  }
  std::printf("the waiter was woken in all %ld rounds\n", round);
}
