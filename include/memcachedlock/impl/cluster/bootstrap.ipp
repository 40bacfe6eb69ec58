// Creates a server's metadata on first use, or after the server was restarted or flushed
// (PROTOCOL.md, "Rules of the server list").
//
// bootstrap_metadata() surveys the other servers. If one of them stores a server list,
// restore_metadata() copies it, and confirm_metadata() then allows the server to grant locks. If
// none does, as is always the case with a single server, begin_list() writes the client's own list
// to all servers.
//
// Many clients may do this concurrently, and any of them may crash. The metadata is therefore
// created with `add`, which only one client wins, and starts out unconfirmed. Each client then
// works on the metadata that it reads back, whoever created it, and changes it only with `cas`. A
// client whose `cas` fails simply returns, and Cluster::agree_on_metadata() reads the metadata
// again.
#include "bootstrap.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cassert>
#include <cstdint>
#include <exception>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "../base/parallel.hpp"
#include "../server/markers.hpp"
#include "../server/metadata_store.hpp"
#include "address_checks.hpp"
#include "memcachedlock/error.hpp"
#include "other_servers.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

/// A summary of the metadata that the other servers store.
struct Survey {
  // The confirmed metadata that has advanced furthest in a server list change.
  std::shared_ptr<const ServerMetadata> most_advanced;
  // The responses that contain confirmed metadata.
  std::vector<PeerResponse> confirmed;
  // The highest fencing epoch or floor on any of the servers.
  std::uint64_t highest_epoch = 0;
  // The longest lease that any of the servers has recorded.
  milliseconds longest_lease{0};
  // Other names under which the lists contain the server that is being initialized.
  std::vector<std::string> aliases;
  // The error of the last server that could not be read.
  std::string error;
};

/// Returns whether `one` shows a later stage of a server list change than `other`.
bool is_later_stage(const ServerMetadata& one, const ServerMetadata& other) {
  if (one.next && other.next) return one.floor > other.floor;
  if (one.next) return one.list.text == other.list.text;
  return other.next && other.next->text == one.list.text;
}

/// Reads the metadata of `servers`. Recently unresponsive servers are contacted only if no other
/// server stores a list, because no lock can then be granted without them, and they may have
/// recovered.
std::vector<PeerResponse> read_peer_lists(std::vector<Server*> servers, const Key& key) {
  std::vector<Server*> unresponsive;
  std::erase_if(servers, [&](Server* server) {
    if (!server->breaker().is_silent()) return false;
    unresponsive.push_back(server);
    return true;
  });

  std::vector<PeerResponse> responses = send_to_all(servers, key);
  const auto has_list = [](const PeerResponse& response) {
    return is_confirmed(response.metadata);
  };
  if (!unresponsive.empty() && std::ranges::none_of(responses, has_list)) {
    for (PeerResponse& response : send_to_all(unresponsive, key))
      responses.push_back(std::move(response));
  }
  return responses;
}

/// Reads the metadata of all servers in the given membership except `here` and those in
/// `unresponsive`, and adds any server that fails to `unresponsive`. `id` is the metadata id of
/// `here`, or 0 if it may have no metadata yet. A response with the same id reveals another name
/// for `here`.
Survey query_others(MembershipTracker& membership_tracker, Membership membership,
                    const Server& here, std::uint64_t id, const Key& key,
                    std::vector<const Server*>& unresponsive) {
  Survey survey;
  std::vector<Server*> others = other_servers(membership, &here);
  std::erase_if(others, [&](const Server* other) {
    return std::find(unresponsive.begin(), unresponsive.end(), other) != unresponsive.end();
  });

  for (const PeerResponse& response : read_peer_lists(std::move(others), key)) {
    try {
      if (!response.error.empty()) throw Unavailable(response.error);
      if (response.metadata && !response.metadata->parsed) {
        reject_metadata(*response.from, response.metadata->text, key);
      }
    } catch (const Error& error) {
      unresponsive.push_back(response.from);
      survey.error = error.what();
      continue;
    }
    if (!response.metadata) continue;

    // Even unconfirmed metadata may contain a fencing epoch that is in use, or the lease of a
    // current holder.
    const ServerMetadata& metadata = *response.metadata->parsed;
    if (metadata.id == id) survey.aliases.push_back(response.from->name());
    survey.highest_epoch = std::max({survey.highest_epoch, metadata.fencing_epoch, metadata.floor});
    survey.longest_lease = std::max(survey.longest_lease, metadata.max_lease);
    membership_tracker.check_self_entries(*response.from, metadata, key);

    // Trust the list only in confirmed metadata, because an unconfirmed one may predate a server
    // list change.
    if (!metadata.confirmed) continue;
    survey.confirmed.push_back(response);
    learn_with_peers(membership_tracker, *response.from, *response.metadata, key);
    if (!survey.most_advanced || is_later_stage(metadata, *survey.most_advanced))
      survey.most_advanced = response.metadata->parsed;
  }
  return survey;
}

/// Copies the surveyed server lists into `metadata`, and marks the entry for `here` in each.
void copy_lists(ServerMetadata& metadata, const Survey& survey, const Server& here) {
  assert(survey.most_advanced && survey.most_advanced->confirmed);
  const auto with_self = [&](const StoredServerList& list) -> StoredServerList {
    if (names_server(list.text, here.name())) return {list.text, here.name()};
    for (const std::string& name : survey.aliases) {
      if (names_server(list.text, name)) return {list.text, name};
    }
    return {list.text, {}};
  };

  metadata.list = with_self(survey.most_advanced->list);
  metadata.next.reset();
  if (survey.most_advanced->next) metadata.next = with_self(*survey.most_advanced->next);
  metadata.floor = survey.most_advanced->floor;
}

/// Raises the fencing epoch of the other servers to `fencing_epoch`, so that the value survives if
/// this server loses its metadata or fails permanently.
void share_fencing_epoch(const Survey& survey, std::uint64_t fencing_epoch, const Key& key) {
  in_parallel(survey.confirmed, [&](const PeerResponse& other) {
    try {
      update_metadata(*other.from, key, other.metadata, [&](ServerMetadata& metadata) {
        metadata.fencing_epoch = std::max(metadata.fencing_epoch, fencing_epoch);
      });
    } catch (const std::exception&) {
      // The failure of another server must not keep this one from granting locks.
    }
  });
}

/// Returns a suffix for an error message that tells the operator how to proceed if the server
/// `gone` never recovers.
std::string removal_advice(const Routing& list, const Server& gone) {
  std::vector<ServerAddress> remaining = list.addresses();
  std::erase(remaining, gone.address());
  return fmt::format(
      "; if it is permanently gone, run: memcachedlock servers move --to {} --gone {}",
      list_text(remaining), gone.name());
}

/// If the server has compare-and-swap disabled, removes the newly created metadata and throws
/// ServerError.
void check_cas(Server& server, const VersionedMetadata& created, const Key& key) {
  if (created.cas.id != 0) return;
  remove_metadata(server, key.text());
  raise_no_cas(server, key);
}

/// Adds unconfirmed metadata unless the server already has some. `fill` sets the server lists, and
/// may return false to cancel the write. `earlier` is the longest lease that the other servers have
/// recorded.
template <class Fill>
Snapshot add_metadata(Server& server, const Key& key, milliseconds lease, milliseconds earlier,
                      std::uint64_t highest_epoch, const Fill& fill) {
  RestartTracker& tracker = server.restart_tracker();
  std::uint64_t id = 0;
  const auto make_metadata = [&](const ClockReading& reading, std::int64_t created_at) {
    earlier = std::max(earlier, tracker.longest_lease());
    ServerMetadata metadata =
        tracker.make_metadata(std::max(lease, earlier), reading, created_at, highest_epoch);
    metadata.confirmed = false;
    id = metadata.id;
    return fill(metadata, reading) ? std::optional(metadata) : std::nullopt;
  };

  Snapshot snapshot = write_metadata(server, key.text(), make_metadata, std::nullopt);

  // Only the winner of the `add` writes the marker that tells restart guards how long the leases
  // before the restart were. Without the marker, guards wait for the longest lease in the metadata.
  // No marker is left on a server without compare-and-swap, which is about to be rejected.
  const bool is_ours = id != 0 && id_of(snapshot.metadata) == id;
  if (is_ours && snapshot.metadata->cas.id != 0)
    note_earlier_lease(server, key.text(), id, earlier, WriteAs::creator);
  return snapshot;
}

/// Writes the client's current list to all of its servers, for the case that none has a confirmed
/// list yet. Returns early if another client interferes.
void begin_list(MembershipTracker& membership_tracker, const Key& key, milliseconds lease) {
  const Routing& list = *membership_tracker.membership().list;
  const auto check = [&](Server& server, const Snapshot& snapshot) {
    if (!snapshot.metadata) return false;
    check_cas(server, *snapshot.metadata, key);
    if (!snapshot.metadata->parsed) {
      reject_metadata(server, snapshot.metadata->text, key);
    }
    membership_tracker.learn(server, *snapshot.metadata, key);
    return true;
  };

  // Add the metadata on all servers before confirming any. Otherwise two clients with different
  // lists could each acquire a lock on a different server before they detect the conflict on a
  // server that they share (PROTOCOL.md, "Rules of the server list").
  for (Server* server : list.servers()) {
    const auto fill = [&](ServerMetadata& metadata, const ClockReading& /*reading*/) {
      metadata.list = {list.text(), server->name()};
      return true;
    };
    if (!check(*server, add_metadata(*server, key, lease, {}, 0, fill))) return;
  }

  // Read everything again, because a server may have lost its metadata and received a different
  // list in the meantime.
  struct Read {
    Server* server;
    Snapshot snapshot = {};
  };
  std::vector<Read> reads;
  for (Server* server : list.servers()) reads.push_back({server});
  in_parallel_or_throw(
      reads, [&](Read& read) { read.snapshot = read_metadata(*read.server, key.text()); });
  std::uint64_t highest_epoch = 0;
  for (const auto& [server, snapshot] : reads) {
    if (!check(*server, snapshot)) return;
    highest_epoch = std::max(highest_epoch, snapshot.metadata->parsed->fencing_epoch);
  }

  std::erase_if(reads, [](const Read& read) { return is_confirmed(read.snapshot.metadata); });

  // Two servers behind one address would each grant the same key.
  const unsigned generation = process_generation();
  // Limit the parallelism, because each check opens several connections.
  constexpr std::size_t max_parallel_checks = 8;
  for_each_chunk(reads, max_parallel_checks, [&](const auto chunk) {
    in_parallel_or_throw(chunk, [&](const Read& read) {
      check_not_load_balanced(membership_tracker, *read.server, key);
    });
  });
  // Stop if an observer callback called fork() during the checks and this is the child.
  if (generation != process_generation()) return;

  // Confirm each server with the highest fencing epoch, so that it also covers the epochs of the
  // other servers.
  for (const auto& [server, snapshot] : reads) {
    ServerMetadata metadata = *snapshot.metadata->parsed;
    metadata.confirmed = true;
    const auto confirm = [&](const ClockReading& reading, std::int64_t /*created_at*/) {
      // If the metadata predates a flush, a cache generation with a higher fencing epoch may have
      // existed in between.
      if (RestartTracker::is_before(metadata, reading.flushes))
        highest_epoch = std::max(highest_epoch, reading.time_based_epoch());
      assert(highest_epoch >= metadata.fencing_epoch);  // Fencing tokens must never decrease.
      metadata.fencing_epoch = highest_epoch;
      return std::optional(metadata);
    };
    const Snapshot written = write_metadata(*server, key.text(), confirm, snapshot.metadata->cas);
    if (!is_confirmed(written.metadata)) return;
  }
}

/// Refuses to initialize the list while a server is unresponsive, because that server may be the
/// only one that stores a different list under which locks are still held.
[[noreturn]] void refuse_first_list(const Routing& list, const Server& silent,
                                    const std::string& error, const Key& key) {
  throw Unavailable(
      fmt::format("no server has recorded the list \"{}\" yet, and {} does not respond: all "
                  "servers must be reachable when a list is first used ({}){}",
                  list.text(), silent.name(), error, removal_advice(list, silent)),
      key.text(), silent.name());
}

/// Adds unconfirmed metadata with the list from the `first` survey. The client's own list cannot be
/// used, because it may predate a server list change. `incarnation` is the server's incarnation
/// before the survey.
Snapshot restore_metadata(Server& here, const Survey& first, std::uint64_t incarnation,
                          const Key& key, milliseconds lease) {
  const auto fill = [&](ServerMetadata& metadata, const ClockReading& reading) {
    copy_lists(metadata, first, here);
    // Unconfirmed metadata cannot store two lists, so confirm_metadata() adds the second.
    metadata.next.reset();

    // Add nothing if the server has restarted again, because the incarnation in between may have
    // used the surveyed fencing epoch.
    return reading.incarnation() == incarnation;
  };
  return add_metadata(here, key, lease, first.longest_lease, first.highest_epoch, fill);
}

/// Confirms the metadata with the lists from the `second` survey, which must have started after the
/// metadata was read.
void confirm_metadata(MembershipTracker& membership_tracker, Server& here,
                      VersionedMetadata versioned, const Survey& second, const Key& key,
                      milliseconds lease) {
  assert(versioned.parsed && !versioned.parsed->confirmed);
  ServerMetadata metadata = *versioned.parsed;
  check_not_load_balanced(membership_tracker, here, key);

  // Store the new fencing epoch here before sharing it, because the other servers start using it
  // immediately and may then restart. If their epoch already equals this server's, another client
  // is sharing it, and raising it again would undo that work (PROTOCOL.md, "Rules of fencing
  // tokens").
  if (metadata.fencing_epoch < second.highest_epoch) {
    // Add 2, because a concurrent server list change may use the highest epoch plus 1.
    metadata.fencing_epoch = std::min(second.highest_epoch + 2, ServerMetadata::max_fencing_epoch);
    const auto written = replace_metadata(here, key.text(), metadata, versioned.cas).metadata;
    const bool is_stored = written && written->parsed && *written->parsed == metadata;
    if (!is_stored) return;
    versioned = *written;
  }
  share_fencing_epoch(second, metadata.fencing_epoch, key);

  copy_lists(metadata, second, here);
  metadata.confirmed = true;
  metadata.max_lease = std::max({metadata.max_lease, lease, second.longest_lease});
  (void)replace_metadata(here, key.text(), metadata, versioned.cas);
}

}  // namespace

void bootstrap_metadata(MembershipTracker& membership_tracker, Server& here, const Key& key,
                        milliseconds lease) {
  Snapshot snapshot = read_metadata(here, key.text());
  if (is_confirmed(snapshot.metadata)) return;  // Another client has finished the bootstrap.

  std::vector<const Server*> unresponsive;
  const Survey first = query_others(membership_tracker, membership_tracker.membership(), here,
                                    /*id=*/0, key, unresponsive);
  if (!first.most_advanced) {
    const Routing& list = *membership_tracker.membership().list;
    if (!unresponsive.empty()) refuse_first_list(list, *unresponsive.front(), first.error, key);

    // Serialize on the first server of the list. Otherwise threads whose keys have different home
    // servers would each check all servers.
    list.servers().front()->first_contact().run(
        key.text(), [&] { begin_list(membership_tracker, key, lease); });
    return;
  }

  membership_tracker.report_list_change(here);
  if (!snapshot.metadata)
    snapshot = restore_metadata(here, first, snapshot.incarnation, key, lease);
  if (!snapshot.metadata) return;  // The server has restarted again, or is out of memory.
  check_cas(here, *snapshot.metadata, key);
  const ServerMetadata* const metadata = metadata_in(snapshot);
  if (metadata == nullptr || metadata->confirmed) return;
  membership_tracker.check_self_entries(here, *metadata, key);

  // If a server list change has reached only some servers, the client may have fallen back to the
  // old list. This server's metadata still gets both lists, so the servers of both must learn its
  // fencing epoch.
  Membership membership = membership_tracker.membership();
  if (membership.next == nullptr && first.most_advanced->next)
    membership.next = &membership_tracker.routing_of(*first.most_advanced->next, here, key);

  // Survey again, because an entire server list change may have completed since the first survey.
  // Now that the metadata exists, a coordinator either reads it later or has already written what
  // the second survey finds. If that survey finds no list, the metadata stays unconfirmed and the
  // caller retries.
  const Survey second =
      query_others(membership_tracker, membership, here, metadata->id, key, unresponsive);
  if (second.most_advanced)
    confirm_metadata(membership_tracker, here, *snapshot.metadata, second, key, lease);
}

}  // namespace memcachedlock::detail
