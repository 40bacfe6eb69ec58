// Watches the holders of the keys and replicas that a waiter needs next.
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
    const ProbingScope skips(locks_.front()->cluster, CallerKind::fail_open);
    try {
      std::vector<Key> keys;
      for (const RoutedLock& lock : locks_) keys.push_back(lock->key);
      const std::vector<Snapshot> found = locks_.front().server().read_all(keys);
      for (std::size_t at = 0; at < found.size(); ++at) {
        if (const auto record = parse_record(found[at].lock))
          (void)observe_entries(locks_[at], *record, Clock::now());
      }
    } catch (const std::exception&) {  // the acquire reports it, if it needs this server
    }
    return std::nullopt;
  }

 private:
  const std::vector<RoutedLock> locks_;  // of one server
};

/// Reads the records behind the one that an acquire waits for, once and in the background. A dead
/// holder of them all then costs one lease, and not one for each (waiting/entry_observations.hpp).
/// `keys` begin with the key of the wait. Only the next Server::max_locks records are read.
inline void look_ahead(std::span<const SharedSpec> keys) noexcept try {
  const std::size_t replicas = keys.front()->is_majority() ? max_replicas : 1;
  GroupedBy<Server, RoutedLock> by_server;
  for (std::size_t at = 1; at < keys.size() * replicas && at <= Server::max_locks; ++at) {
    const SharedSpec& key = keys[at / replicas];
    const RoutedLock lock(replicas > 1 ? key->replica(at % replicas, RestartGuard::off) : key);
    group_of(lock.server(), by_server).push_back(lock);
  }
  const auto now = Clock::now();
  for (auto& [server, locks] : by_server) {
    server->acquire_scheduler().schedule(std::make_shared<ReadAhead>(std::move(locks)),
                                         Scheduler::Times::low_priority(now));
  }
} catch (const std::exception&) {  // no thread or memory: each holder is watched in its turn
}

}  // namespace memcachedlock::detail
