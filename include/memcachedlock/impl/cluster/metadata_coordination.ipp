// Decides whether a server may grant a lock. The server must store this client's server list, and
// any wait after a restart or flush must be over (PROTOCOL.md, "Rules of the server list" and
// "Rules of restarts").
//
// An acquire calls prepare() before it writes its entry, and admit() with the response, which
// includes the server metadata. On the fast path the metadata is unchanged, and neither function
// sends a request.
//
// If the metadata is missing or has changed, reconcile_metadata() creates or corrects it.
// update_restart_tracker() then passes it to the RestartTracker, which detects restarts and
// flushes. Finally, apply_restart_guard() consults the tracker on whether the acquire must wait.
#include "metadata_coordination.hpp"

#include <cassert>
#include <utility>

#include "../base/event_buffer.hpp"
#include "../platform/process.hpp"
#include "../server/markers.hpp"
#include "../server/metadata_store.hpp"
#include "address_checks.hpp"
#include "bootstrap.hpp"
#include "memcachedlock/error.hpp"
#include "other_servers.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

/// Per-server cache of the Membership that last matched the server's metadata. While the client
/// still uses that Membership, acquires need not compare the server lists again.
struct VerifiedMembership {
  std::atomic<const Membership*> membership{nullptr};
};

}  // namespace

Admission MetadataCoordination::prepare(Server& server, const Key& key, milliseconds lease,
                                        RestartGuard guard) {
  membership_tracker_.mismatch_cache().throw_if_recent(server, key.text());
  const bool had_mismatch = membership_tracker_.mismatch_cache().has_mismatch(server);
  if (server.restart_tracker().state().has_current_metadata() && !had_mismatch)
    return apply_restart_guard(server, key, lease, guard);

  // The server is new to this client, was flushed, or stored a different list last time. Read its
  // metadata before writing, because an entry could disturb the clients that legitimately use the
  // server.
  Admission admission = admit(server, key, server.records().read(key), lease, guard);
  if (had_mismatch) membership_tracker_.mismatch_cache().clear();
  return admission;
}

/// May run concurrently in several threads, and may be reentered by an observer that acquires a
/// lock.
Admission MetadataCoordination::admit(Server& server, const Key& key, const Snapshot& snapshot,
                                      milliseconds lease, RestartGuard guard) {
  const bool is_current =
      is_metadata_current(server, snapshot.metadata, snapshot.incarnation, lease);
  auto metadata = is_current ? snapshot.metadata->parsed : nullptr;
  try {
    if (!metadata) metadata = reconcile_metadata(server, key, snapshot, lease);
  } catch (const ServersDiffer& error) {
    // A client with stale DNS entries may have stored two servers under each other's names. Correct
    // the names in their metadata if nothing else differs from this client's list.
    if (!repair_swapped_names(membership_tracker_, error, key)) throw;
    metadata = reconcile_metadata(server, key, {}, lease);
  }

  assert(metadata->max_lease >= lease);
  Admission admission = apply_restart_guard(server, key, lease, guard);
  admission.metadata = std::move(metadata);
  return admission;
}

std::shared_ptr<const ServerMetadata> MetadataCoordination::reconcile_metadata(
    Server& server, const Key& key, const Snapshot& snapshot, milliseconds lease) {
  RestartTracker& tracker = server.restart_tracker();
  const bool has_read_metadata = snapshot.metadata || snapshot.was_metadata_requested;
  Snapshot latest_snapshot = has_read_metadata ? snapshot : read_metadata(server, key.text());

  // Each iteration either accepts the metadata, or corrects one thing and reads it again. The limit
  // leaves room for all corrections and for conflicts with concurrent clients, so reaching it means
  // that the server is dropping writes.
  constexpr int max_iterations = 16;
  for (int iteration = 0; iteration < max_iterations; ++iteration) {
    if (latest_snapshot.metadata && latest_snapshot.metadata->cas.id == 0)
      throw_no_cas(server, key);
    if (latest_snapshot.metadata && !latest_snapshot.metadata->parsed) {
      throw_unrecognized_metadata(server, latest_snapshot.metadata->text, key);
    }

    // The server is new, or was restarted or flushed. Only one thread per client initializes it.
    if (!is_confirmed(latest_snapshot.metadata)) {
      server.first_contact().run(
          key.text(), [&] { bootstrap_metadata(membership_tracker_, server, key, lease); });
      latest_snapshot = read_metadata(server, key.text());
      continue;
    }

    // Detect old metadata that reappears after it was replaced. A restart never brings back an old
    // metadata id, so the address must then lead to two servers, which could both grant the same
    // key (PROTOCOL.md, "Rules of the server list").
    auto metadata = latest_snapshot.metadata->parsed;
    if (tracker.state().is_superseded_metadata(*metadata, latest_snapshot.metadata->cas.sent_at))
      throw_metadata_reappeared(membership_tracker_, server, *metadata, key);

    // Follow a server list change if the metadata shows one. Any other mismatch throws, because two
    // clients could otherwise lock the same key on different servers (PROTOCOL.md, "Rules of the
    // server list").
    const Membership* const membership_before = &membership_tracker_.membership();
    update_lists_consulting_peers(membership_tracker_, server, *latest_snapshot.metadata, key);
    membership_tracker_.report_list_change(server);

    // A server list change lets old locks expire by waiting for the longest lease that the metadata
    // records. A longer lease must therefore be recorded on all servers before it is used
    // (PROTOCOL.md, "Rules of the server list").
    const auto corrected_metadata = tracker.state().corrected_metadata(
        {*metadata, latest_snapshot.metadata->cas.id, lease, latest_snapshot.incarnation},
        random_bits);
    if (corrected_metadata && corrected_metadata->max_lease > metadata->max_lease) {
      raise_longest_lease(membership_tracker_, server, key, corrected_metadata->max_lease,
                          lease > metadata->max_lease);
      latest_snapshot = read_metadata(server, key.text());
      continue;
    }

    // Write the corrected metadata. It needs either a new id because it has survived a flush, or a
    // higher fencing epoch because fencing tokens would otherwise decrease.
    if (corrected_metadata) {
      const auto make_metadata = [&](const ClockReading&, std::int64_t created_at) {
        ServerMetadata new_metadata = *corrected_metadata;
        // A new id means that a flush dropped the locks but left the metadata.
        if (new_metadata.id != metadata->id) new_metadata.created_at = created_at;
        return std::optional(new_metadata);
      };
      latest_snapshot =
          write_metadata(server, key.text(), make_metadata, latest_snapshot.metadata->cas);
      continue;
    }

    // Remember which of the client's lists matched, so that the next acquire can skip these checks.
    // Store null if the lists have changed in the meantime, which forces a new comparison.
    const auto lost_lease_duration = update_restart_tracker(server, key, latest_snapshot, lease);
    server.state<VerifiedMembership>().membership.store(
        &membership_tracker_.membership() == membership_before ? membership_before : nullptr,
        std::memory_order_release);
    if (lost_lease_duration) report_restart(server, key, *lost_lease_duration);
    return metadata;
  }
  throw_metadata_not_stored(server, key);
}

/// A new metadata id is stored in the RestartTracker only after the server's addresses have been
/// checked. If that check throws, the next call still sees the id as new and repeats the check.
std::optional<milliseconds> MetadataCoordination::update_restart_tracker(
    Server& server, const Key& key, const Snapshot& latest_snapshot, milliseconds lease) {
  RestartTracker& tracker = server.restart_tracker();
  assert(is_confirmed(latest_snapshot.metadata));
  const ServerMetadata& metadata = *latest_snapshot.metadata->parsed;
  std::optional<milliseconds> lost_lease_duration;
  const auto record_in_tracker = [&] {
    const std::optional<std::int64_t> last_flush =
        tracker.state().needs_last_flush_time(metadata)
            ? server.sender().execute(key.text(), &Connection::read_last_flush)
            : std::nullopt;
    lost_lease_duration = tracker.observe(
        {metadata, latest_snapshot.metadata->cas.id, lease, latest_snapshot.incarnation},
        Clock::now(), last_flush);
  };

  // A new metadata id usually means a restart or flush, but it may also be a second server behind
  // the same name, so check the addresses. Then store on the server the longest lease that this
  // client knows from before the restart. The creator of the new metadata may not have known of
  // that lease, and all clients must wait for it to expire.
  const auto check_new_metadata_id = [&] {
    check_addresses(membership_tracker_, server, key);
    if (const milliseconds max_lease_before_restart = tracker.state().longest_lease();
        max_lease_before_restart.count() > 0)
      write_earlier_lease_marker(server, key.text(), metadata.id, max_lease_before_restart,
                                 MarkerWriterRole::other_client);
    record_in_tracker();
  };

  // Only one thread runs the check. The others wait for it, and then find that the tracker already
  // knows the new id.
  while (metadata.id != tracker.state().id()) {
    if (server.first_contact().run(key.text(), check_new_metadata_id)) return lost_lease_duration;
  }
  record_in_tracker();
  return lost_lease_duration;
}

void MetadataCoordination::report_restart(Server& server, const Key& key,
                                          milliseconds lost_lease_duration) {
  check_former_addresses(membership_tracker_, server, key);
  if (!options_.observer) return;
  notify_observer(options_, {.kind = EventKind::restart_seen,
                             .server = server.name(),
                             .duration = lost_lease_duration,
                             .token = {server.restart_tracker().state().fencing_epoch(), 0}});
}

Admission MetadataCoordination::apply_restart_guard(Server& server, const Key& key,
                                                    milliseconds lease, RestartGuard guard) {
  check_hostname(membership_tracker_, server, key);
  RestartTracker& tracker = server.restart_tracker();
  Admission admission = tracker.decide(guard, lease, Clock::now());
  if (admission.is_admitted || admission.is_restart_pause) return admission;

  // The wait after a restart or flush counts from when this client first saw the new metadata. Read
  // the server's clock, which may prove that the metadata is older and so shorten the wait.
  (void)server.time(key);
  admission = tracker.decide(guard, lease, Clock::now());
  if (admission.is_admitted || lease <= options_.restart_window) return admission;

  // The remaining wait assumes that the restart erased a lease as long as this acquire's own. The
  // marker `PREFIX^earlier` records the longest lease that was actually in use before the restart,
  // which may shorten the wait.
  const std::uint64_t id = admission.cache_generation.metadata_id;
  const auto max_lease_before_restart = read_earlier_lease_marker(server, key.text(), id);
  return id == tracker.state().id()
             ? tracker.decide(guard, lease, Clock::now(), max_lease_before_restart)
             : admission;
}

bool MetadataCoordination::is_metadata_current(
    Server& server, const std::optional<VersionedMetadata>& stored_metadata,
    std::uint64_t incarnation, milliseconds lease) const {
  return stored_metadata && stored_metadata->parsed &&
         server.restart_tracker().is_current(
             {*stored_metadata->parsed, stored_metadata->cas.id, lease, incarnation}) &&
         server.state<VerifiedMembership>().membership.load(std::memory_order_acquire) ==
             &membership_tracker_.membership();
}

bool MetadataCoordination::allows_renewal(Server& server,
                                          const std::optional<VersionedMetadata>& stored_metadata,
                                          milliseconds lease, const Key& key) {
  // Reject a lease longer than the metadata records, because a server list change would not wait
  // for it to expire. Also reject old metadata that reappears after this client has seen it
  // replaced, because that reveals a second server behind the address, which may have granted the
  // key to another client.
  if (!is_confirmed(stored_metadata) || stored_metadata->parsed->max_lease < lease) return false;
  if (server.restart_tracker().state().is_superseded_metadata(*stored_metadata->parsed,
                                                              stored_metadata->cas.sent_at))
    return false;

  // A process that only renews leases must also notice a repointed host name or a server list
  // change.
  check_hostname(membership_tracker_, server, key);
  server.restart_tracker().note_metadata_seen(*stored_metadata->parsed);
  membership_tracker_.update_membership(server, *stored_metadata, key);
  return true;
}

void MetadataCoordination::check(Server& server,
                                 const std::optional<VersionedMetadata>& stored_metadata,
                                 const Key& key) {
  if (!stored_metadata) return;
  if (!stored_metadata->parsed) throw_unrecognized_metadata(server, stored_metadata->text, key);
  if (stored_metadata->parsed->confirmed)
    update_lists_consulting_peers(membership_tracker_, server, *stored_metadata, key);
  membership_tracker_.report_list_change(server);
}

bool MetadataCoordination::check_for_list_change(const Server& unresponsive, const Key& key) {
  membership_tracker_.mismatch_cache().throw_if_recent(unresponsive, key.text());

  // During an outage every acquire gets here, so query the other servers at most once per second.
  constexpr std::chrono::seconds check_interval{1};
  const auto now = Clock::now();
  auto last_check_at = last_list_change_check_at_.load();
  if (last_check_at != Clock::time_point::min() && now < last_check_at + check_interval)
    return false;
  if (!last_list_change_check_at_.compare_exchange_strong(last_check_at, now)) return false;
  return detect_list_change(membership_tracker_, unresponsive, key);
}

Placement MetadataCoordination::placement(Server& server, const ServerMetadata* metadata,
                                          const Key& key) {
  Placement placement;
  const auto add_server_from_list = [&](const StoredServerList& list, Server*& other_server) {
    Server& home = membership_tracker_.routing_of(list, server, key).server_of(key);
    if (&home == &server || home.name() == list.self) {
      placement.includes_this_server = true;
    } else {
      other_server = &home;
    }
  };
  add_server_from_list(metadata->list, placement.server_in_current_list);
  if (metadata->next) add_server_from_list(*metadata->next, placement.server_in_next_list);
  return placement;
}

}  // namespace memcachedlock::detail
