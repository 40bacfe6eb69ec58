// Memory that a forked child goes on with, and its mutex.
#pragma once

#include <atomic>

#include "mutex.hpp"

namespace memcachedlock::detail {

/// Guards all memory that a forked child uses as its parent left it. Each fork locks this mutex
/// too, so the child never finds that memory half written.
///
/// Lock it only to read and write memory. Don't call or wait for anything under it. Don't allocate
/// or free memory either, because a fork may have locked the program's heap before it locks this
/// mutex.
extern Mutex atfork_mutex;

/// A large T of static lifetime, which takes no memory until it is needed. It is never destroyed,
/// and a forked child uses its parent's. Unlike a local static variable, it has no guard that a
/// fork could find locked.
template <class T>
class LazyInstance {
 public:
  /// Makes the T unless it exists. Members without an initializer are not written, so their pages
  /// stay unused. Throws std::bad_alloc.
  void make() {
    if (find() != nullptr) return;
    T* const fresh = new T;
    T* none = nullptr;
    if (!instance_.compare_exchange_strong(none, fresh)) delete fresh;
  }
  /// Returns the T; null before make().
  [[nodiscard]] T* find() const noexcept { return instance_.load(); }

 private:
  std::atomic<T*> instance_{nullptr};
};

}  // namespace memcachedlock::detail
