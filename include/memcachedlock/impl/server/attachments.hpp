// Lets higher layers attach their state to a Server, which does not need to know the types.
#pragma once

#include <atomic>
#include <memory>

namespace memcachedlock::detail {

/// Owns at most one object of each type, which is created on first use and destroyed with this
/// object.
///
/// Thread-safe and lock-free, so it also works in a forked child.
class Attachments {
 public:
  Attachments() = default;
  ~Attachments() { delete first_.load(); }
  Attachments(const Attachments&) = delete;
  Attachments& operator=(const Attachments&) = delete;

  /// Throws std::bad_alloc, but only at the first use of a type.
  template <class T>
  T& get() {
    std::atomic<Node*>* link = &first_;
    for (;;) {
      Node* node = link->load(std::memory_order_acquire);
      if (node == nullptr) {
        auto fresh = std::make_unique<NodeOf<T>>();
        if (link->compare_exchange_strong(node, fresh.get())) return fresh.release()->value;
      }
      if (node->type == &NodeOf<T>::type_tag) return static_cast<NodeOf<T>*>(node)->value;
      link = &node->next;
    }
  }

 private:
  struct Node {
    explicit Node(const char* its_type) : type(its_type) {}
    virtual ~Node() { delete next.load(); }

    const char* const type;
    std::atomic<Node*> next{nullptr};
  };
  template <class T>
  struct NodeOf final : Node {
    NodeOf() : Node(&type_tag) {}

    static inline char type_tag = 0;  // Only the address is used, as a unique tag for T.
    T value;
  };

  std::atomic<Node*> first_{nullptr};
};

}  // namespace memcachedlock::detail
