// How this process differs from its parent and its children, and state that they must not share.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// A number that changes in a forked child, and in any other process with a copy of our memory.
unsigned process_generation() noexcept;

/// A T that each process makes for itself. A child leaves its parent's T untouched: its mutexes may
/// be locked by threads that the child does not have, and its sockets are the parent's.
///
/// This class is for static storage. It is initialized at compile time (`constinit`), so no fork
/// can find it half made. It is never destroyed, because locks may outlive static storage.
template <class T>
class PerProcessForever {
 public:
  template <class... Args>
  T& get(const Args&... args) {
    const unsigned generation = process_generation();
    Node* node = node_.load(std::memory_order_acquire);
    while (node == nullptr || node->generation != generation) {
      auto* fresh = new Node(generation, node, args...);
      if (node_.compare_exchange_strong(node, fresh, std::memory_order_acq_rel))
        return fresh->value;
      delete fresh;
    }
    return node->value;
  }

  /// The T of this process; null if get() has not made it yet.
  T* find() noexcept {
    Node* node = node_.load(std::memory_order_acquire);
    return node != nullptr && node->generation == process_generation() ? &node->value : nullptr;
  }

 protected:
  struct Node {
    template <class... Args>  // NOLINTNEXTLINE(modernize-pass-by-value): they may be references
    Node(unsigned created_in, Node* before, const Args&... args)
        : generation(created_in), parent(before), value(args...) {}
    unsigned generation;
    Node* parent;  // keeps it reachable for leak checkers
    T value;
  };
  std::atomic<Node*> node_{nullptr};
};

/// A PerProcessForever for objects that end: the destructor destroys the T of this process.
template <class T>
class PerProcess : public PerProcessForever<T> {
 public:
  PerProcess() = default;
  PerProcess(const PerProcess&) = delete;
  PerProcess& operator=(const PerProcess&) = delete;
  ~PerProcess() {
    auto* const node = this->node_.load(std::memory_order_acquire);
    if (node != nullptr && node->generation == process_generation()) delete node;
  }
};

/// A new acquisition id, which no other acquire ever has: process_random_id(), a point and a
/// number.
std::string next_acquisition_id();

/// 128 random bits of this process, in hex.
std::string_view process_random_id();

/// Whether this process has made the acquisition id.
bool belongs_to_this_process(std::string_view acquisition_id);

/// 64 random bits; never 0.
std::uint64_t random_bits();

/// A random time in whole units of `Duration`; 0 if `limit` is not positive.
template <class Duration>
Duration random_time_below(Duration limit) {
  if (limit <= Duration::zero()) return Duration::zero();
  return Duration(random_bits() % static_cast<std::uint64_t>(limit.count()));
}

/// The system's id of the calling thread.
int current_thread_id() noexcept;

/// "host:pid:thread" of the calling thread as one word, for people who read a record.
std::string thread_label();

/// Whether the program runs under ThreadSanitizer, even if this library was built without it.
bool has_thread_sanitizer() noexcept;

}  // namespace memcachedlock::detail
