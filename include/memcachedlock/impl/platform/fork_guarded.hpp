// A mutex-protected value that a forked child can lock even if a parent thread held the mutex.
#pragma once

#include <atomic>
#include <new>

#include "process.hpp"

namespace memcachedlock::detail {

/// A value that is accessible only while its mutex is held. If the mutex was held at the time of a
/// fork, the value may be inconsistent, so the child replaces it with a default-constructed one.
template <class Value>
class ForkGuarded {
 public:
  class Locked {
   public:
    explicit Locked(ForkGuarded& guarded_value) noexcept : guarded_value_(guarded_value) {
      guarded_value_.acquire();
    }
    ~Locked() {
      // notify_one() does nothing if it counts no waiter. With a release store, the CPU could read
      // that count first, and miss a thread that begins to wait before the store is visible.
      guarded_value_.owner_generation_.store(0, std::memory_order_seq_cst);
      guarded_value_.owner_generation_.notify_one();
    }
    Locked(const Locked&) = delete;
    Locked& operator=(const Locked&) = delete;
    Value& operator*() const noexcept { return guarded_value_.value_; }
    Value* operator->() const noexcept { return &guarded_value_.value_; }

   private:
    ForkGuarded& guarded_value_;
  };
  /// Locks the value until the returned guard is destroyed.
  [[nodiscard]] Locked lock() noexcept { return Locked(*this); }

 private:
  void acquire() noexcept {
    const unsigned generation = process_generation();
    for (unsigned observed_owner_generation = 0; !owner_generation_.compare_exchange_weak(
             observed_owner_generation, generation, std::memory_order_acquire);
         observed_owner_generation = 0) {
      if (observed_owner_generation == generation) {
        owner_generation_.wait(generation);
      } else if (observed_owner_generation != 0 &&
                 owner_generation_.compare_exchange_strong(observed_owner_generation, generation)) {
        // A thread of the parent held the mutex during the fork. The old value may be inconsistent,
        // so overwrite it without running its destructor.
        new (&value_) Value;
        return;
      }
    }
  }

  // The process_generation() of the thread that holds the mutex, or 0 if it is unlocked.
  std::atomic<unsigned> owner_generation_{0};
  Value value_;
};

}  // namespace memcachedlock::detail
