#include "name_lookup.hpp"

#include <pthread.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstddef>

#include "fork_gate.hpp"

namespace memcachedlock::detail {

namespace {

void* call(void* work) {
  (*static_cast<const std::function<void()>*>(work))();
  return nullptr;
}

/// Runs `work` in a thread on a new stack, and waits for its end. False if none can be made.
bool run_on_new_stack(const std::function<void()>& work) noexcept {
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  std::size_t size = 0;
  pthread_attr_getstacksize(&attributes, &size);             // the default
  constexpr std::size_t least_size = std::size_t{1} << 20U;  // the thread sanitizer needs that much
  const auto guard = static_cast<std::size_t>(sysconf(_SC_PAGESIZE));
  size = std::max(size, least_size) + guard;
  void* const stack =
      mmap(nullptr, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
  pthread_t thread{};
  const bool runs =
      stack != MAP_FAILED && mprotect(stack, guard, PROT_NONE) == 0 &&
      pthread_attr_setstack(&attributes, stack, size) == 0 &&
      pthread_create(&thread, &attributes, call, const_cast<std::function<void()>*>(&work)) == 0;
  if (runs) pthread_join(thread, nullptr);
  if (stack != MAP_FAILED) munmap(stack, size);
  pthread_attr_destroy(&attributes);
  return runs;
}

}  // namespace

void run_name_lookup(const std::function<void()>& look_up) noexcept {
  const NoFork meanwhile;
  if (!run_on_new_stack(look_up)) look_up();
}

}  // namespace memcachedlock::detail
