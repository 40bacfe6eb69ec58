// Reads ahead the records of the keys and replicas that a waiter will need next.
#pragma once

#include <span>
#include <utility>
#include <vector>

#include "../base/parallel.hpp"
#include "../entry/lock_item.hpp"
#include "../spec/lock_spec.hpp"
#include "../waiting/entry_observations.hpp"

namespace memcachedlock::detail {

class ReadAhead final : public Scheduler::Task {
 public:
  explicit ReadAhead(std::vector<RoutedLock> locks) : locks_(std::move(locks)) {}

  std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
    const ProbingScope probing_scope(locks_.front()->cluster, CallerKind::fail_open);
    try {
      std::vector<Key> keys;
      for (const RoutedLock& lock : locks_) keys.push_back(lock->key);
      const std::vector<Snapshot> snapshots = locks_.front().server().read_all(keys);
      for (std::size_t index = 0; index < snapshots.size(); ++index) {
        if (const auto record = parse_record(snapshots[index].lock))
          (void)observe_entries(locks_[index], *record, Clock::now());
      }
    } catch (const std::exception&) {
      // The acquire reports the error itself if it needs this server.
    }
    return std::nullopt;
  }

 private:
  const std::vector<RoutedLock> locks_;  // all on the same server
};

/// Reads, once and in the background, the records that follow the one an acquire is waiting for.
/// This starts the expiry observation of their holders (waiting/entry_observations.hpp), so a
/// crashed process that held all of them delays the acquire by one lease in total instead of one
/// lease per record. `keys` starts with the key being waited for. At most Server::max_locks records
/// are read.
inline void look_ahead(std::span<const SharedSpec> keys) noexcept try {
  const std::size_t replicas = keys.front()->is_majority() ? max_replicas : 1;
  GroupedBy<Server, RoutedLock> by_server;
  for (std::size_t index = 1; index < keys.size() * replicas && index <= Server::max_locks;
       ++index) {
    const SharedSpec& key = keys[index / replicas];
    const RoutedLock lock(replicas > 1 ? key->replica(index % replicas, RestartGuard::off) : key);
    group_of(lock.server(), by_server).push_back(lock);
  }
  const auto now = Clock::now();
  for (auto& [server, locks] : by_server) {
    server->acquire_scheduler().schedule(std::make_shared<ReadAhead>(std::move(locks)),
                                         Scheduler::Times::low_priority(now));
  }
} catch (const std::exception&) {
  // Without a thread or memory, each holder is observed only when the acquire reaches its key.
}

}  // namespace memcachedlock::detail
