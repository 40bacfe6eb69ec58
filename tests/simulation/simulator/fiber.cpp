// swapcontext() makes a system call at each switch. So a context only starts a fiber, and
// _longjmp() does the rest. That needs a build without _FORTIFY_SOURCE.
#include "simulator/fiber.hpp"

#include <cxxabi.h>
#include <sys/mman.h>
#include <ucontext.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <utility>
#include <vector>

#include "simulator/sanitizer.hpp"
#include "simulator/trace.hpp"

namespace sim {

namespace {

constexpr std::size_t stack_size = std::size_t{1} << 20;
std::vector<void*> spare_stacks;
Fiber* leaving = nullptr;
void (*starting)() = nullptr;

void* take_stack() {
  if (!spare_stacks.empty()) {
    void* const stack = spare_stacks.back();
    spare_stacks.pop_back();
    unpoison(stack, stack_size);
    return stack;
  }
  void* const stack = mmap(nullptr, stack_size, PROT_READ | PROT_WRITE,
                           MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
  const auto guard = static_cast<std::size_t>(sysconf(_SC_PAGESIZE));
  if (stack == MAP_FAILED || mprotect(stack, guard, PROT_NONE) != 0) fail("no memory for a stack");
  return stack;
}

}  // namespace

void Fiber::switch_to(Fiber& next) {
  errno_ = std::exchange(errno, next.errno_);
  auto& exceptions = *reinterpret_cast<Exceptions*>(abi::__cxa_get_globals());
  exceptions_ = std::exchange(exceptions, next.exceptions_);
  leaving = this;
  if (_setjmp(registers_) == 0) {
    if (next.main_ != nullptr) next.start();
    begin_stack_switch(next.stack_, next.stack_size_);
    _longjmp(next.registers_, 1);
  }
  end_stack_switch(leaving->stack_, leaving->stack_size_);
}

void Fiber::retire() {
  if (stack_ != nullptr) spare_stacks.push_back(const_cast<void*>(stack_));
}

// The sanitizer would leave this frame poisoned, because it never returns.
[[gnu::no_sanitize_address]] void Fiber::start() {
  ucontext_t context;
  getcontext(&context);
  stack_ = context.uc_stack.ss_sp = take_stack();
  stack_size_ = context.uc_stack.ss_size = stack_size;
  context.uc_link = nullptr;
  makecontext(&context, enter, 0);
  starting = std::exchange(main_, nullptr);
  begin_stack_switch(stack_, stack_size_);
  setcontext(&context);
  std::abort();
}

void Fiber::enter() {
  end_stack_switch(leaving->stack_, leaving->stack_size_);
  starting();
}

}  // namespace sim
