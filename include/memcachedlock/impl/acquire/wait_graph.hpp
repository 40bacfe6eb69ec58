// The wait-for graph of deadlock detection, and how it is stored in memcached. PROTOCOL.md, "Server
// metadata", has the format of an edge.
//
// An edge belongs to an acquisition id and counts only while the record shows that id as a holder,
// so the edge of a crashed holder is not attributed to its successor. Removing an edge can take a
// while, so it also counts only while its process has an entry in the awaited record, or that
// record's queue may be full.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "../lease/single_lease.hpp"

namespace memcachedlock::detail {

/// A thread of this process that waits for one lock while it holds others.
struct LocalWait {
  struct HeldLock {
    std::shared_ptr<SingleLease> lease;
    /// The CAS id of the lock's wait edge, or nullopt if no such item is known to exist.
    std::optional<Cas> wait_edge_cas = {};
  };

  /// Returns whether `lock` stays locked until this wait ends. That is no longer so once the lock
  /// object has been moved, because another thread may then release it.
  [[nodiscard]] bool blocks(const HeldLock& lock) const;

  SharedSpec wanted_lock;
  Clock::time_point started_at = Clock::now();
  std::vector<HeldLock> held_locks = {};
  std::atomic<bool> has_ended{false};
};

/// Writes a wait edge for each held lock that one of `waits` blocks, and removes their other edges.
/// Skips servers that fail, whose edges expire on their own. REQUIRES: the waits have one client.
void update_wait_edges(std::span<LocalWait* const> waits);

/// The part of the wait-for graph that can be reached from some locks. It is read breadth-first, so
/// that all threads share the requests. A path ends at a server that fails.
class WaitGraph {
 public:
  struct Node;
  /// A holder that is waiting for another lock.
  struct Edge {
    std::string holder;
    const Node* from;
    const Node* awaited;
    const LocalWait* local_wait;  ///< Null if the edge was read from memcached.

    /// Returns false if the awaited record shows that the edge has outlasted its wait.
    [[nodiscard]] bool is_current() const;
  };
  struct Node {
    Key lock;
    bool is_semaphore = false;
    bool may_omit_waiters = false;
    std::set<std::string, std::less<>> processes = {};  ///< Those with an entry in the record.
    std::vector<Edge> edges = {};
  };
  /// The edges from the lock that a thread wants to a lock that the same thread holds.
  using Cycle = std::vector<const Edge*>;

  /// `local_waits` are all waits of this process, whose edges are not read from memcached. Both
  /// arguments must outlive the graph.
  WaitGraph(const Cluster& cluster, std::span<const std::shared_ptr<const LocalWait>> local_waits);

  /// Includes `lock` in the next read_next_locks(), unless the graph already has it.
  const Node& add(const Key& lock);
  /// Reads the holders of the added locks and their edges, and adds the locks that they wait for.
  /// Returns false if there was nothing to read.
  bool read_next_locks();

  /// Returns the shortest cycle through `wait`, or an empty one. Later calls assume that this wait
  /// will be ended, so each cycle is returned only once. REQUIRES: the wanted lock was added.
  [[nodiscard]] Cycle take_cycle(const LocalWait& wait);
  /// Returns whether this graph has all edges of a cycle from another graph.
  [[nodiscard]] bool contains(const Cycle& cycle) const;

 private:
  const Cluster& cluster_;
  /// The local holders by acquisition id.
  std::unordered_map<std::string, std::pair<const LocalWait*, const LocalWait::HeldLock*>>
      local_holders_;
  std::map<std::string, Node> nodes_;  // By item name.
  std::vector<Node*> unread_nodes_;
  std::unordered_set<const LocalWait*> victims_;
};

}  // namespace memcachedlock::detail
