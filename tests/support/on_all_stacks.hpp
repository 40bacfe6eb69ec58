// Runs a function on the stacks that ended threads have left, which the C library uses again.
#pragma once

#include <array>
#include <latch>
#include <thread>

/// Calls `function` in more threads at once than a test leaves stacks, and waits for their end.
template <class Function>
void on_all_stacks(const Function& function) {
  constexpr int at_once = 8;
  std::latch all_run(at_once);
  std::array<std::jthread, at_once> threads;
  for (auto& thread : threads) {
    thread = std::jthread([&] {
      function();
      all_run.arrive_and_wait();
    });
  }
}
