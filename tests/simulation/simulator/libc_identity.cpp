// What would differ from run to run: ids, names, random bits, and the contents of freed memory.
#include <unistd.h>

#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <random>

#include "simulator/random.hpp"
#include "simulator/real.hpp"
#include "simulator/scheduler.hpp"

using namespace sim;

extern "C" {

pid_t getpid() noexcept {
  return running != nullptr ? 100 + this_host().number : SIM_REAL(getpid)();
}

pid_t gettid() noexcept {
  return running != nullptr ? static_cast<pid_t>(running->number) : SIM_REAL(gettid)();
}

/// A run sees no files, because the ids of its threads could name real ones in /proc.
int access(const char* name, int type) noexcept {
  return running != nullptr ? -1 : SIM_REAL(access)(name, type);
}

int gethostname(char* name, size_t size) noexcept {
  std::snprintf(name, size, "%s", this_host().name.c_str());
  return 0;
}

int getentropy(void* bytes, size_t size) {
  for (char& byte : std::span(static_cast<char*>(bytes), size)) {
    byte = static_cast<char>(entropy());
  }
  return 0;
}

}  // extern "C"

// libstdc++ asks the processor, so no function of libc would see the call.
void std::random_device::_M_init(const std::string& /*token*/) {}
void std::random_device::_M_fini() {}
unsigned std::random_device::_M_getval() { return static_cast<unsigned>(below(1ULL << 32)); }

#ifndef SANITIZED
// Freed objects are overwritten, so that their later use is likely to crash.
void* operator new(std::size_t size) {
  void* const memory = std::malloc(size);
  if (memory == nullptr) throw std::bad_alloc();
  return memory;
}
void operator delete(void* memory) noexcept { std::free(memory); }
void operator delete(void* memory, std::size_t size) noexcept {
  if (memory != nullptr) std::memset(memory, 0xdd, size);
  asm volatile("" : : "r"(memory) : "memory");  // or the compiler would leave the stores out
  std::free(memory);
}
#endif
