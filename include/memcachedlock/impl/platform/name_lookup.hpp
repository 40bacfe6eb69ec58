// Look-ups of host names, and forks that come during one.
#pragma once

#include <pthread.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstddef>
#include <functional>

#include "fork_gate.hpp"

namespace memcachedlock::detail {

inline void* call_work(void* work) {
  (*static_cast<const std::function<void()>*>(work))();
  return nullptr;
}

/// Runs `work` in a thread on a new stack, and waits for its end. False if none can be made.
inline bool run_on_new_stack(const std::function<void()>& work) noexcept {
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
  const bool runs = stack != MAP_FAILED && mprotect(stack, guard, PROT_NONE) == 0 &&
                    pthread_attr_setstack(&attributes, stack, size) == 0 &&
                    pthread_create(&thread, &attributes, call_work,
                                   const_cast<std::function<void()>*>(&work)) == 0;
  if (runs) pthread_join(thread, nullptr);
  if (stack != MAP_FAILED) munmap(stack, size);
  pthread_attr_destroy(&attributes);
  return runs;
}

/// Keeps a forked child from inheriting two things of glibc's getaddrinfo():
/// - Locks. A look-up takes them at its beginning and at its end, and its thread takes one as it
///   ends. A child that inherits one can never look up a name, so a fork waits for look-ups.
/// - The resolver's state, with its socket. glibc keeps that in the thread's stack, and gives the
///   stack to a later thread without clearing it. That thread would use the socket, and take a
///   lock as it ends. So each look-up has a stack that glibc does not reuse.
///
/// Calls `look_up` in a new thread, and waits until that has ended. If no thread can be made, calls
/// it in this one, whose stack glibc may reuse. `look_up` must not throw.
inline void run_name_lookup(const std::function<void()>& look_up) noexcept {
  const ForkBlocker meanwhile;
  if (!run_on_new_stack(look_up)) look_up();
}

}  // namespace memcachedlock::detail
