// Deadlock detection: finds out whether a thread is waiting for a lock whose holder is, directly or
// indirectly, waiting for that thread. See PROTOCOL.md, "Rules of deadlocks".
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "../lease/single_lease.hpp"
#include "key_acquire.hpp"

namespace memcachedlock::detail {

/// Checks one wait of the calling thread for deadlock. From the first check until destruction, it
/// publishes a wait edge (an edge of the wait-for graph) in memcached for each lock that the thread
/// holds. The edge tells other threads which key the holder of that lock is waiting for.
class DeadlockWatch {
 public:
  /// `acquired_keys` lists the keys that the same multi-key acquire already holds. Sends no
  /// request.
  DeadlockWatch(SharedSpec wanted_lock, std::span<const KeyHold> acquired_keys);
  /// Sends requests to remove the wait edges. Edges that cannot be removed expire on their own.
  ~DeadlockWatch();
  DeadlockWatch(const DeadlockWatch&) = delete;
  DeadlockWatch& operator=(const DeadlockWatch&) = delete;

  /// Returns when check() is next due, or time_point::max() if the thread holds no lock.
  [[nodiscard]] Clock::time_point next_check() const noexcept { return next_check_; }
  /// Refreshes this thread's wait edges and follows those of other threads. If the edges lead back
  /// to this thread, returns a description of the cycle that names its keys.
  [[nodiscard]] std::optional<std::string> check();

 private:
  /// A lock that this thread holds.
  struct HeldLock {
    std::shared_ptr<SingleLease> lease;
    /// The CAS id of the memcached item that says what this lock's holder is waiting for (its wait
    /// edge), or nullopt if no such item is known to exist.
    std::optional<Cas> wait_edge_cas = {};
  };
  /// One step of a path through the wait-for graph: a lock, and the holder at which the path
  /// continues.
  struct PathStep {
    Key lock;
    std::string holder;

    bool operator==(const PathStep& other) const { return holder == other.holder; }
  };
  enum class WaitEdgeUpdate { write, remove };

  void add_held_lock(const std::shared_ptr<KeyLease>& lease);
  void update_wait_edges(WaitEdgeUpdate update);
  void update_wait_edges(WaitEdgeUpdate update, Server& server, std::span<HeldLock* const> locks);
  /// Returns the path from the wanted lock, through other threads, to a lock that this thread
  /// holds. Returns an empty path if there is no such cycle.
  [[nodiscard]] std::vector<PathStep> find_cycle() const;
  /// Returns the holders of `lock` of which each one blocks its waiter. A semaphore has none,
  /// because any holder can free a slot, unless the waiter is known to need all slots.
  [[nodiscard]] std::vector<std::string> holders_that_must_leave(const Key& lock,
                                                                 bool needs_all_slots) const;
  /// Finds the first of `holders` that is itself waiting for a lock, according to the wait edges in
  /// memcached. Returns its acquisition id and the key that it is waiting for.
  [[nodiscard]] std::optional<std::pair<std::string, Key>> first_waiting_holder(
      const Key& lock, std::span<const std::string> holders) const;
  [[nodiscard]] const HeldLock* find_held_lock(const std::string& acquisition_id) const;
  [[nodiscard]] std::string describe_cycle(std::span<const PathStep> cycle) const;

  [[nodiscard]] const std::string& prefix() const {
    return wanted_lock_->cluster->options().prefix;
  }
  [[nodiscard]] Server& server_for_key(const Key& lock) const {
    return wanted_lock_->cluster->server_of(lock);
  }

  const SharedSpec wanted_lock_;
  const unsigned process_generation_ = process_generation();
  const Clock::time_point wait_started_at_ = Clock::now();
  Clock::time_point next_check_ = Clock::time_point::max();
  std::vector<HeldLock> held_locks_;
};

}  // namespace memcachedlock::detail
