// What a lock object was made with.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "memcachedlock/key.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"
#include "server/cluster.hpp"
#include "waiting/key_history.hpp"

namespace memcachedlock::detail {

/// Immutable. Shared by the lock object, those that it was moved to, its acquires, its holding, and
/// the background work for it.
struct LockSpec {
  LockSpec(std::shared_ptr<Cluster> the_cluster, Key the_key, LockOptions the_options,
           LockType the_type)
      : cluster(std::move(the_cluster)),
        key(std::move(the_key)),
        options(std::move(the_options)),
        type(the_type),
        list_hash(std::hash<std::string>{}(cluster->name())),
        key_hash(std::hash<std::string>{}(key.item())),
        history(KeyHistory::of(key)),
        capacity(options.mode == Mode::shared ? unlimited : static_cast<Capacity>(options.slots)) {}
  /// The same lock in shared mode.
  [[nodiscard]] std::shared_ptr<const LockSpec> as_shared() const {
    LockOptions shared = options;
    shared.mode = Mode::shared;
    return std::make_shared<const LockSpec>(cluster, key, std::move(shared), type);
  }

  /// Whether both name the same lock, for the tables of this process.
  [[nodiscard]] bool is_same_lock(const LockSpec& other) const {
    return key.item() == other.key.item() && cluster->name() == other.cluster->name();
  }
  [[nodiscard]] std::size_t lock_hash() const { return list_hash + key_hash; }

  /// Whether its owner may acquire it again while holding it.
  [[nodiscard]] bool reenters() const noexcept { return type != LockType::lock; }

  /// Whether a holder in this mode may also enter in the mode of `other`, without a request.
  [[nodiscard]] bool covers(const LockSpec& other) const noexcept {
    return capacity == exclusive || capacity == other.capacity;
  }

  const std::shared_ptr<Cluster> cluster;
  const Key key;
  const LockOptions options;
  const LockType type;
  /// Hash of the server list as the client was given it. Clients that write the same list
  /// differently have different local queues.
  const std::size_t list_hash;
  const std::size_t key_hash;  ///< of the item's name
  KeyHistory& history;
  const Capacity capacity;
};

using SharedSpec = std::shared_ptr<const LockSpec>;

}  // namespace memcachedlock::detail
