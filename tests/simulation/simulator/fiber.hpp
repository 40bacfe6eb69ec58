// Fiber: a stack of its own, on the one real thread of the simulator.
#pragma once

#include <csetjmp>
#include <cstddef>

namespace sim {

class Fiber {
 public:
  /// Stands for the real thread, which is running.
  Fiber() = default;
  /// Makes a fiber that calls `main` when it is first switched to. `main` must not return.
  explicit Fiber(void (*main)()) : main_(main) {}

  /// Suspends this fiber, which must be the running one, until another one switches to it.
  void switch_to(Fiber& next);
  /// Lets a later fiber use the stack. This one must not run, nor be switched to again.
  void retire();

 private:
  /// What the C++ runtime keeps for a thread, by the Itanium ABI.
  struct Exceptions {
    void* being_handled = nullptr;
    unsigned uncaught = 0;
  };

  [[noreturn]] void start();
  static void enter();

  void (*main_)() = nullptr;  // null once it has started
  const void* stack_ = nullptr;
  std::size_t stack_size_ = 0;
  std::jmp_buf registers_{};
  int errno_ = 0;
  Exceptions exceptions_;
};

}  // namespace sim
