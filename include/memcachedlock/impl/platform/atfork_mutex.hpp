// The mutex and the storage for state that a forked child inherits and keeps using.
#pragma once

#include <atomic>

#include "mutex.hpp"

namespace memcachedlock::detail {

/// Guards all memory that a forked child keeps using. The fork handlers hold this mutex across
/// fork(), so the child never sees a partial update.
///
/// Hold it only to read and write memory, and never block or call other code under it. Do not
/// allocate or free memory either: a forking thread may already hold the allocator's lock while it
/// waits for this mutex, which would deadlock.
extern Mutex atfork_mutex;

/// A lazily allocated T with static lifetime. The T is never destroyed, and a forked child inherits
/// it. Unlike a function-local static, it has no initialization guard that a child could inherit in
/// the locked state.
template <class T>
class LazyInstance {
 public:
  /// Creates the T unless it already exists. The T is not zeroed, so a large member without an
  /// initializer uses no physical memory until it is written. Throws std::bad_alloc.
  void make() {
    if (find() != nullptr) return;
    T* const new_instance = new T;
    T* expected = nullptr;
    if (!instance_.compare_exchange_strong(expected, new_instance)) delete new_instance;
  }
  /// Returns the T, or null if make() has not been called.
  [[nodiscard]] T* find() const noexcept { return instance_.load(); }

 private:
  std::atomic<T*> instance_{nullptr};
};

}  // namespace memcachedlock::detail
