// Storage in which code outside server/ keeps its own per-server state (see Server::state()),
// without Server having to know the types.
#pragma once

#include <atomic>
#include <memory>

namespace memcachedlock::detail {

/// Owns at most one object of each type, which is created on first use and destroyed with this
/// object.
///
/// Thread-safe and lock-free, so it also works in a forked child.
class PerTypeStorage {
 public:
  PerTypeStorage() = default;
  ~PerTypeStorage() { delete head_.load(); }
  PerTypeStorage(const PerTypeStorage&) = delete;
  PerTypeStorage& operator=(const PerTypeStorage&) = delete;

  /// Returns the object of type T, and creates it on first use. Only that first call can throw
  /// std::bad_alloc.
  template <class T>
  T& get() {
    std::atomic<Node*>* link = &head_;
    for (;;) {
      Node* node = link->load(std::memory_order_acquire);
      if (node == nullptr) {
        auto new_node = std::make_unique<TypedNode<T>>();
        if (link->compare_exchange_strong(node, new_node.get())) return new_node.release()->value;
      }
      if (node->type == &TypedNode<T>::type_tag) return static_cast<TypedNode<T>*>(node)->value;
      link = &node->next;
    }
  }

 private:
  struct Node {
    explicit Node(const char* tag) : type(tag) {}
    virtual ~Node() { delete next.load(); }

    const char* const type;
    std::atomic<Node*> next{nullptr};
  };
  template <class T>
  struct TypedNode final : Node {
    TypedNode() : Node(&type_tag) {}

    static inline char type_tag = 0;  // Only the address is used, as a unique tag for T.
    T value;
  };

  std::atomic<Node*> head_{nullptr};
};

}  // namespace memcachedlock::detail
