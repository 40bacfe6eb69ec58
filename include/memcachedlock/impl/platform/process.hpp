// Process identity, fork detection, and state that a forked child must not share with its parent.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>

#include "memcachedlock/detail/process_id.hpp"

namespace memcachedlock::detail {

/// Returns the process generation, a nonzero number that changes in a forked child and in any other
/// process that gets a copy of our memory. Comparing two results detects a fork between the calls.
unsigned process_generation() noexcept;

/// Holds one lazily created T per process. A forked child creates its own T and never touches the
/// inherited one, whose sockets belong to the parent and whose mutexes may be held by threads that
/// do not exist in the child.
///
/// Use this class for static variables. It is initialized at compile time (`constinit`), so a fork
/// cannot interrupt its construction. The T is never destroyed, because locks may still be in use
/// during static destruction.
template <class T>
class PerProcessForever {
 public:
  template <class... Args>
  T& get(const Args&... args) {
    const unsigned generation = process_generation();
    Node* node = node_.load(std::memory_order_acquire);
    while (node == nullptr || node->generation != generation) {
      auto* new_node = new Node(generation, node, args...);
      if (node_.compare_exchange_strong(node, new_node, std::memory_order_acq_rel))
        return new_node->value;
      delete new_node;
    }
    return node->value;
  }

  /// Returns this process's T, or null if get() has not created it yet.
  T* find() noexcept {
    Node* node = node_.load(std::memory_order_acquire);
    return node != nullptr && node->generation == process_generation() ? &node->value : nullptr;
  }

 protected:
  struct Node {
    template <class... Args>  // NOLINTNEXTLINE(modernize-pass-by-value): they may be references
    Node(unsigned current_generation, Node* parent_node, const Args&... args)
        : generation(current_generation), parent(parent_node), value(args...) {}
    unsigned generation;
    Node* parent;  // Keeps the parent's node reachable, so leak checkers do not report it.
    T value;
  };
  std::atomic<Node*> node_{nullptr};
};

/// Like PerProcessForever, but the destructor destroys this process's T.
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

/// Returns a globally unique id for one acquisition of a lock. It consists of process_random_id(),
/// a dot, and a sequence number.
std::string next_acquisition_id();

/// Returns 128 random bits that identify this process, in hex.
std::string_view process_random_id();

/// Returns whether this process generated the acquisition id.
bool belongs_to_this_process(std::string_view acquisition_id);

/// Returns a random nonzero 64-bit number.
std::uint64_t random_bits();

/// Returns a random duration in [0, limit), or zero if `limit` is not positive.
template <class Duration>
Duration random_time_below(Duration limit) {
  if (limit <= Duration::zero()) return Duration::zero();
  return Duration(random_bits() % static_cast<std::uint64_t>(limit.count()));
}

/// Returns the kernel's id of the calling thread.
int current_thread_id() noexcept;

/// Returns "host:pid:thread" for the calling thread, without spaces. The label is stored in
/// memcached, so that people who inspect a lock can identify its holders and waiters.
std::string thread_label();

/// Returns whether the application runs under ThreadSanitizer, even if this library was built
/// without it.
bool has_thread_sanitizer() noexcept;

}  // namespace memcachedlock::detail
