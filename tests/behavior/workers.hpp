// Runs simulations in child processes, on all processor cores.
#pragma once

#include <cstddef>
#include <functional>
#include <span>

namespace behavior {

/// Runs `work` in a child process, and waits until that process has exited.
void run_in_child(const std::function<void()>& work);

/// Runs `work` in one child process per core, and waits for all of them. With `traces` it uses a
/// single process, so that the lines of different simulations do not interleave.
void run_in_workers(bool traces, const std::function<void()>& work);

/// Exits a child process without running destructors, which would wait for simulated threads.
[[noreturn]] void exit_child();

/// Returns zeroed memory that is shared with child processes and never freed.
[[nodiscard]] void* shared_memory(std::size_t size);

template <class T>
[[nodiscard]] std::span<T> shared_array(std::size_t count) {
  return {static_cast<T*>(shared_memory(count * sizeof(T))), count};
}

}  // namespace behavior
