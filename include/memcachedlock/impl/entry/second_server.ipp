#include "second_server.hpp"

#include <utility>

namespace memcachedlock::detail {

bool withdraw_if_same_server(PendingEntry& entry, const HomeServers& home_servers,
                             const Record& record, const Snapshot& snapshot) {
  // Process changed server metadata here, so that the client learns of a server list change even
  // while it waits. Otherwise the metadata would be examined only once the lock is granted.
  Server& server = entry.lock().server();
  const bool has_metadata_changed =
      snapshot.was_metadata_requested && !entry.lock()->cluster->coordination().is_metadata_current(
                                             server, snapshot.metadata, snapshot.incarnation, {});
  if (has_metadata_changed) (void)entry.lock().admit(snapshot, RestartGuard::off);
  if (!home_servers.is_same_as_first_server(snapshot.metadata)) return false;

  if (!record.includes(entry.id())) entry.forget();
  entry.dequeue_async();
  return true;
}

AttemptResult check_if_other_server_needed(const HomeServers& home_servers, Granted&& granted,
                                           const Admission& admission, const Placement& placement) {
  // The key is already held at another server, and this is the second of its two servers.
  if (const auto& first = home_servers.first()) {
    const bool is_same_server = first->metadata_id() == admission.metadata->id;
    if (!is_same_server && !home_servers.is_server_pair_outdated({admission.metadata, {}}))
      return std::move(granted);
    granted.remove_now();
    if (is_same_server) return SameServer{};
    return NeedsOtherServerFirst{};
  }

  // Lock the key at its old server first and at its new server second, because the second server
  // issues the fencing token, which must come from the new one. If we started at the wrong server,
  // release the lock and start again. Mutual exclusion does not depend on this order.
  const bool server_has_older_list =
      !placement.includes_this_server &&
      granted.lock->cluster->is_old_list_of_last_change(
          admission.metadata->list, granted.lock.server(), granted.lock.membership());
  const bool must_lock_other_server_first = placement.includes_this_server ||
                                            placement.server_in_next_list != nullptr ||
                                            server_has_older_list;
  if (placement.server_in_current_list != nullptr && must_lock_other_server_first) {
    granted.remove_now();
    return NeedsOtherServerFirst{placement.server_in_current_list};
  }

  if (placement.includes_this_server)
    return NeedsSecondServer{.first = std::move(granted),
                             .other = placement.server_in_next_list,
                             .floor = admission.metadata->floor};
  return NeedsSecondServer{.first = std::move(granted),
                           .other = placement.server_in_current_list,
                           .is_first_server_obsolete = true};
}

}  // namespace memcachedlock::detail
