// Forcibly releases the holders of a lock.
#include <algorithm>

#include "../entry/removal.hpp"
#include "lock_lookup.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock {

namespace {

struct RemovedHolders {
  detail::Labels removed;
  detail::Labels still_reserving;  ///< The holders whose reservations remain in the record.
};

/// Removes the holders for which `should_remove` is true.
template <class F>
RemovedHolders remove_holders(detail::Server& server, const Key& key, const F& should_remove) {
  RemovedHolders result;
  for (int tries = 0; tries < detail::max_tries; ++tries) {
    const auto record = detail::parse_record(server.records().read_lock(key).lock);
    result.still_reserving = record ? labels_of_reservations(*record) : detail::Labels();
    if (!record) break;
    const auto holder = std::ranges::find_if(record->entries, [&](const detail::Entry& entry) {
      return record->holds(entry.acquisition_id) && should_remove(entry);
    });
    if (holder == record->entries.end()) break;
    // The removal fails if the holder has renewed its lease since the read. Retry with a fresh
    // record in that case.
    if (!detail::remove_foreign_entry(server, key, holder->acquisition_id, holder->count)) continue;
    result.removed.insert(detail::holder_label(*holder));
    tries = 0;
  }
  return result;
}

}  // namespace

Broken break_lock(const MemcachedClient& client, const LockStatus& status) {
  detail::Cluster& cluster = detail::Cluster::of(client);
  const Key key = detail::key_of(client, status);
  RemovedHolders holders;
  const auto broken_replica = detail::find_replica(client, key, [&](const Key& replica) {
    holders = remove_holders(cluster.server_of(replica), replica, [&](const detail::Entry& entry) {
      return std::ranges::count(status.holders, entry.acquisition_id,
                                &Participant::acquisition_id) > 0;
    });
    return !holders.removed.empty();
  });
  if (!broken_replica) return Broken::changed;
  // The same holders may also have entries on other servers, for a MajorityLock or during a server
  // list change. Those entries have different acquisition ids, so match them by label, which a
  // reservation that is meant to stay can share.
  const auto is_same_holder = [&](const detail::Entry& entry) {
    const std::string label = detail::holder_label(entry);
    return holders.removed.contains(label) &&
           !(entry.reserved && holders.still_reserving.contains(label));
  };
  for (const Key& replica : detail::replicas_of(client, key)) {
    detail::Server& server = cluster.server_of(replica);
    try {
      if (detail::replica_rank(replica) != detail::replica_rank(*broken_replica))
        (void)remove_holders(server, replica, is_same_holder);
      if (detail::Server* const destination =
              detail::destination_server(cluster, server, replica)) {
        (void)remove_holders(*destination, replica, is_same_holder);
      }
    } catch (const Unavailable&) {
      if (detail::replica_rank(replica) == detail::replica_rank(*broken_replica)) throw;
    }
  }
  return Broken::freed;
}

}  // namespace memcachedlock
