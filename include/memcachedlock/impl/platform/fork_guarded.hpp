// A value behind a mutex that a forked child can lock, whatever the threads of its parent did.
#pragma once

#include <atomic>
#include <new>

#include "process.hpp"

namespace memcachedlock::detail {

/// A value that can only be used while its mutex is locked. If a thread of the parent may have left
/// the value half written, a forked child begins with a new one.
template <class Value>
class ForkGuarded {
 public:
  class Locked {
   public:
    explicit Locked(ForkGuarded& guarded) noexcept : guarded_(guarded) { guarded_.acquire(); }
    ~Locked() {
      guarded_.locked_in_.store(0, std::memory_order_release);
      guarded_.locked_in_.notify_one();
    }
    Locked(const Locked&) = delete;
    Locked& operator=(const Locked&) = delete;
    Value& operator*() const noexcept { return guarded_.value_; }
    Value* operator->() const noexcept { return &guarded_.value_; }

   private:
    ForkGuarded& guarded_;
  };
  /// Locks the value until the returned object ends.
  [[nodiscard]] Locked lock() noexcept { return Locked(*this); }

 private:
  void acquire() noexcept {
    const unsigned generation = process_generation();
    for (unsigned seen = 0;
         !locked_in_.compare_exchange_weak(seen, generation, std::memory_order_acquire); seen = 0) {
      if (seen == generation) {
        locked_in_.wait(generation);
      } else if (seen != 0 && locked_in_.compare_exchange_strong(seen, generation)) {
        new (&value_) Value;  // the parent's value can't be destroyed safely
        return;
      }
    }
  }

  std::atomic<unsigned> locked_in_{0};  // the process_generation() of the thread that has the mutex
  Value value_;
};

}  // namespace memcachedlock::detail
