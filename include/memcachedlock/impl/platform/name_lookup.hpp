// Runs host name lookups in a way that is safe against a concurrent fork().
#pragma once

#include <pthread.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstddef>
#include <functional>

#include "fork_gate.hpp"

namespace memcachedlock::detail {

inline void* run_std_function(void* work) {
  (*static_cast<const std::function<void()>*>(work))();
  return nullptr;
}

/// Runs `work` in a new thread on a freshly mapped stack, and joins the thread. Returns false if
/// the stack or the thread cannot be created.
inline bool run_on_new_stack(const std::function<void()>& work) noexcept {
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  std::size_t stack_size = 0;
  pthread_attr_getstacksize(&attributes, &stack_size);  // Reads the default stack size.
  // ThreadSanitizer needs a stack of at least 1 MiB.
  constexpr std::size_t min_stack_size = std::size_t{1} << 20U;
  const auto guard_page_size = static_cast<std::size_t>(sysconf(_SC_PAGESIZE));
  stack_size = std::max(stack_size, min_stack_size) + guard_page_size;
  void* const stack = mmap(nullptr, stack_size, PROT_READ | PROT_WRITE,
                           MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
  pthread_t thread{};
  const bool is_thread_started = stack != MAP_FAILED &&
                                 mprotect(stack, guard_page_size, PROT_NONE) == 0 &&
                                 pthread_attr_setstack(&attributes, stack, stack_size) == 0 &&
                                 pthread_create(&thread, &attributes, run_std_function,
                                                const_cast<std::function<void()>*>(&work)) == 0;
  if (is_thread_started) pthread_join(thread, nullptr);
  if (stack != MAP_FAILED) munmap(stack, stack_size);
  pthread_attr_destroy(&attributes);
  return is_thread_started;
}

/// Calls `look_up` in a new thread and joins it. If no thread can be created, `look_up` runs in the
/// calling thread, whose stack glibc may reuse. `look_up` must not throw.
///
/// This keeps a forked child from inheriting two kinds of state from glibc's getaddrinfo():
/// - glibc's internal mutexes, which a lookup locks when it starts and finishes and when its thread
///   exits. A child that inherits a locked one can never resolve a name, so fork() waits for
///   lookups.
/// - The resolver's per-thread state, including its socket. glibc stores that state in the thread's
///   stack, and reuses the stack for a later thread without clearing it. The later thread would use
///   the old socket, and lock a resolver mutex on exit. Each lookup therefore runs on a stack that
///   we map ourselves, which glibc never reuses.
inline void run_name_lookup(const std::function<void()>& look_up) noexcept {
  const ForkBlocker fork_blocker;
  if (!run_on_new_stack(look_up)) look_up();
}

}  // namespace memcachedlock::detail
