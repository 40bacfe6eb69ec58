// While a multi-key acquire waits for one key, this file reads the memcached items of the keys that
// it will need next. For a majority lock, these include the same key on the other servers.
#pragma once

#include <span>
#include <utility>
#include <vector>

#include "../entry/lock_item.hpp"
#include "../spec/lock_spec.hpp"
#include "../waiting/entry_observations.hpp"

namespace memcachedlock::detail {

class ReadAheadTask final : public Scheduler::Task {
 public:
  explicit ReadAheadTask(std::vector<RoutedLock> locks) : locks_(std::move(locks)) {}

  std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
    const ProbingScope probing_scope(locks_.front()->cluster, CallerKind::fail_open);
    try {
      std::vector<Key> keys;
      for (const RoutedLock& lock : locks_) keys.push_back(lock->key);
      const std::vector<Snapshot> snapshots = locks_.front().server().records().read_all(keys);
      for (std::size_t index = 0; index < snapshots.size(); ++index) {
        if (const auto record = parse_record(snapshots[index].lock))
          (void)observe_entries(locks_[index], *record, Clock::now());
      }
    } catch (const std::exception&) {
      // Ignore the error. If the acquire later needs this server, its own request reports it.
    }
    return std::nullopt;
  }

 private:
  const std::vector<RoutedLock> locks_;  // all on the same server
};

/// Shortens the wait for a crashed process that held several keys. A waiter considers a holder's
/// lease expired once it has observed that holder for a full lease duration
/// (waiting/entry_observations.hpp). If it first read each key only after it got the previous one,
/// it would wait one lease duration per key. Reading the later keys now, in the background, starts
/// all of these timers together.
///
/// `keys` starts with the key being waited for. At most max_locks_per_request keys are
/// read.
inline void read_ahead(std::span<const SharedSpec> keys) noexcept try {
  const std::size_t replica_count = keys.front()->is_majority() ? max_replicas : 1;
  GroupedBy<Server, RoutedLock> locks_by_server;
  for (std::size_t index = 1; index < keys.size() * replica_count && index <= max_locks_per_request;
       ++index) {
    const SharedSpec& key = keys[index / replica_count];
    const RoutedLock lock(replica_count > 1 ? key->replica(index % replica_count, RestartGuard::off)
                                            : key);
    group_of(lock.server(), locks_by_server).push_back(lock);
  }
  const auto now = Clock::now();
  for (auto& [server, locks] : locks_by_server) {
    server->acquire_scheduler().schedule(std::make_shared<ReadAheadTask>(std::move(locks)),
                                         Scheduler::Times::low_priority(now));
  }
} catch (const std::exception&) {
  // No thread or memory is available. Reading ahead is only an optimization, so skip it.
}

}  // namespace memcachedlock::detail
