// Finds the records of a lock on all its servers, and recognizes one holder in several of them.
#pragma once

#include <fmt/format.h>

#include <exception>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "../base/key_name.hpp"
#include "../cluster/cluster.hpp"
#include "../platform/process.hpp"
#include "../spec/lock_spec.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock::detail {

inline Key key_of(const MemcachedClient& client, const LockStatus& status) {
  auto key = key_from_item(client.options().prefix, status.item);
  if (!key) {
    throw InvalidKey(
        fmt::format("\"{}\" is not one of this client's locks: it has a different prefix",
                    status.item),
        status.key, status.server);
  }
  return *std::move(key);
}

/// Returns all keys under which a lock may be stored: `key` itself, and the replica keys of a
/// MajorityLock.
inline std::vector<Key> replicas_of(const MemcachedClient& client, const Key& key) {
  std::vector<Key> replicas{key};
  for (int number = 1; number < static_cast<int>(max_replicas); ++number) {
    replicas.push_back(replica_key(key, client.options().prefix, number));
  }
  return replicas;
}

/// Returns the first key of replicas_of() that satisfies the predicate. Throws Unavailable if none
/// does and the server that stores `key` itself did not respond.
template <class F>
std::optional<Key> find_replica(const MemcachedClient& client, const Key& key, const F& predicate) {
  const Cluster& cluster = Cluster::of(client);
  std::exception_ptr home_server_error;
  for (const Key& replica : replicas_of(client, key)) {
    if (home_server_error && &cluster.server_of(replica) == &cluster.server_of(key)) continue;
    try {
      if (predicate(replica)) return replica;
    } catch (const Unavailable&) {
      if (replica_rank(replica) == 0) home_server_error = std::current_exception();
    }
  }
  if (home_server_error) std::rethrow_exception(home_server_error);
  return std::nullopt;
}

/// During a server list change, returns the server to which the key is moving. Returns null if no
/// change is in progress or the key stays on `server`.
inline Server* destination_server(const Cluster& cluster, const Server& server, const Key& key) {
  const Routing* const new_list = cluster.membership().next;
  if (new_list == nullptr) return nullptr;
  Server& destination = new_list->server_of(key);
  return destination.name() != server.name() ? &destination : nullptr;
}

/// Returns a text that identifies the entry's holder on every server. It includes the process's
/// random id, because a restarted container has the host name and process ID of its predecessor. It
/// omits the thread for a MajorityLock, because different threads may have acquired its replicas.
inline std::string holder_label(const Entry& entry) {
  const std::string_view who = entry.belongs_to_majority_lock() ? entry.owner() : entry.who;
  return fmt::format("{} {}", process_id_of(entry.acquisition_id), who);
}

using Labels = std::set<std::string>;

inline Labels labels_of_reservations(const Record& record) {
  Labels labels;
  for (const Entry& entry : record.entries)
    if (entry.reserved) labels.insert(holder_label(entry));
  return labels;
}

}  // namespace memcachedlock::detail
