#include "workers.hpp"

#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <stdexcept>
#include <thread>
#include <vector>

/// Rejects MADV_WIPEONFORK, by which the library would notice that it runs in a forked child.
extern "C" int madvise(void* /*address*/, size_t /*size*/, int /*advice*/) noexcept { return -1; }

namespace behavior {

namespace {

/// Unlike fork(), _Fork() does not call the library's handlers.
pid_t start_child(const std::function<void()>& work) {
  std::fflush(stdout);
  const pid_t child = _Fork();
  if (child < 0) throw std::runtime_error("cannot fork");
  if (child > 0) return child;
  work();
  exit_child();
}

}  // namespace

void run_in_child(const std::function<void()>& work) { waitpid(start_child(work), nullptr, 0); }

void run_in_workers(bool traces, const std::function<void()>& work) {
  std::vector<pid_t> workers(traces ? 1 : std::max(std::thread::hardware_concurrency(), 1U));
  for (pid_t& worker : workers) worker = start_child(work);
  for (const pid_t worker : workers) waitpid(worker, nullptr, 0);
}

void exit_child() {
  std::fflush(stdout);
  _exit(0);
}

void* shared_memory(std::size_t size) {
  void* const memory =
      mmap(nullptr, size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (memory == MAP_FAILED) throw std::runtime_error("cannot allocate shared memory");
  return memory;
}

}  // namespace behavior
