// How a server gets its item, at its first use or after it has lost its memory (PROTOCOL.md, "Rules
// of the server list").
//
// bootstrap_metadata() asks the other servers. If one of them has a list, restore_metadata() copies
// it, and confirm_metadata() lets it grant locks. If none has, as with a list of one server,
// begin_list() gives the client's own list to all.
//
// Many clients may do this at once, and any of them may die. So an item is made by `add`, which
// only one wins, and is unconfirmed at first. Each client then works on the item that it reads
// back, whoever has made it, and changes it only by `cas`. A client that loses such a `cas` just
// returns, and Cluster::agree_on_metadata() reads the item again.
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

/// What the other servers of the lists know.
struct Survey {
  std::shared_ptr<const ServerMetadata> best;  // the confirmed item that is furthest in a move
  std::vector<PeerResponse> confirmed;         // the answers with a confirmed item
  std::uint64_t highest = 0;                   // the highest number for fencing tokens
  milliseconds longest{0};                     // the longest lease
  std::vector<std::string> own_names;          // other names of the server whose item is made
  std::string error;                           // why a server did not answer
};

/// Whether `one` is the later of two states of a move.
bool is_further(const ServerMetadata& one, const ServerMetadata& other) {
  if (one.next && other.next) return one.floor > other.floor;
  if (one.next) return one.list.text == other.list.text;
  return other.next && other.next->text == one.list.text;
}

/// Asks the servers that have been silent lately only if no other has a list. No lock is granted
/// without them then, and they may be back.
std::vector<PeerResponse> ask_for_list(std::vector<Server*> servers, const Key& key) {
  std::vector<Server*> avoided;
  std::erase_if(servers, [&](Server* server) {
    if (!server->breaker().is_silent()) return false;
    avoided.push_back(server);
    return true;
  });

  std::vector<PeerResponse> responses = send_to_all(servers, key);
  const auto has_list = [](const PeerResponse& response) {
    return is_confirmed(response.metadata);
  };
  if (!avoided.empty() && std::ranges::none_of(responses, has_list)) {
    for (PeerResponse& response : send_to_all(avoided, key))
      responses.push_back(std::move(response));
  }
  return responses;
}

/// Reads the items of the other servers of `asked`, except those in `unresponsive`, and adds those
/// that do not answer. `id` is that of the item of `here`, which shows by what other names the
/// lists know it. It is 0 while the server may have no item.
Survey query_others(MembershipTracker& membership_tracker, Membership asked, const Server& here,
                    std::uint64_t id, const Key& key, std::vector<const Server*>& unresponsive) {
  Survey survey;
  std::vector<Server*> others = other_servers(asked, &here);
  std::erase_if(others, [&](const Server* other) {
    return std::find(unresponsive.begin(), unresponsive.end(), other) != unresponsive.end();
  });

  for (const PeerResponse& response : ask_for_list(std::move(others), key)) {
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

    // Even an unconfirmed item may have a number that others use, or the lease of a holder.
    const ServerMetadata& metadata = *response.metadata->parsed;
    if (metadata.id == id) survey.own_names.push_back(response.from->name());
    survey.highest = std::max({survey.highest, metadata.fencing_epoch, metadata.floor});
    survey.longest = std::max(survey.longest, metadata.max_lease);
    membership_tracker.check_self_entries(*response.from, metadata, key);

    // Its list counts only once it is confirmed, because it may be from before a move.
    if (!metadata.confirmed) continue;
    survey.confirmed.push_back(response);
    learn_with_peers(membership_tracker, *response.from, *response.metadata, key);
    if (!survey.best || is_further(metadata, *survey.best)) survey.best = response.metadata->parsed;
  }
  return survey;
}

/// Gives an item of the server `here` the lists that the others have, and marks `here` in them.
void copy_lists(ServerMetadata& metadata, const Survey& survey, const Server& here) {
  assert(survey.best && survey.best->confirmed);
  const auto with_self = [&](const StoredServerList& list) -> StoredServerList {
    if (names_server(list.text, here.name())) return {list.text, here.name()};
    for (const std::string& name : survey.own_names) {
      if (names_server(list.text, name)) return {list.text, name};
    }
    return {list.text, {}};
  };

  metadata.list = with_self(survey.best->list);
  metadata.next.reset();
  if (survey.best->next) metadata.next = with_self(*survey.best->next);
  metadata.floor = survey.best->floor;
}

/// Raises the numbers of the other servers to `fencing_epoch`, so that they remember it if this
/// server loses its item, or is gone.
void share_fencing_epoch(const Survey& survey, std::uint64_t fencing_epoch, const Key& key) {
  in_parallel(survey.confirmed, [&](const PeerResponse& other) {
    try {
      update_metadata(*other.from, key, other.metadata, [&](ServerMetadata& metadata) {
        metadata.fencing_epoch = std::max(metadata.fencing_epoch, fencing_epoch);
      });
    } catch (const std::exception&) {  // a server that fails must not keep this one from serving
    }
  });
}

/// Returns advice for the end of an error text: how the operator can go on if the server `gone`
/// does not come back.
std::string advice_without(const Routing& list, const Server& gone) {
  std::vector<ServerAddress> rest = list.addresses();
  std::erase(rest, gone.address());
  return fmt::format(
      "; if it is permanently gone, run: memcachedlock servers move --to {} --gone {}",
      list_text(rest), gone.name());
}

/// Throws ServerError if the server has no compare-and-swap, and removes the item that was made.
void check_cas(Server& server, const VersionedMetadata& created, const Key& key) {
  if (created.cas.id != 0) return;
  remove_metadata(server, key.text());
  raise_no_cas(server, key);
}

/// Adds an unconfirmed item with the lists of `fill`, unless the server has an item. `earlier` is
/// the longest lease that other servers know. `fill` may return false to add nothing.
template <class Fill>
Snapshot add_metadata(Server& server, const Key& key, milliseconds lease, milliseconds earlier,
                      std::uint64_t highest, const Fill& fill) {
  RestartTracker& tracker = server.restart_tracker();
  std::uint64_t id = 0;
  const auto make = [&](const ClockReading& reading, std::int64_t created_at) {
    earlier = std::max(earlier, tracker.longest_lease());
    ServerMetadata metadata =
        tracker.make_metadata(std::max(lease, earlier), reading, created_at, highest);
    metadata.confirmed = false;
    id = metadata.id;
    return fill(metadata, reading) ? std::optional(metadata) : std::nullopt;
  };

  Snapshot snapshot = write_metadata(server, key.text(), make, std::nullopt);

  // Only the winner of the `add` tells restart guards which leases are from before. Without that
  // memo, they wait for any lease in the item. A server without compare-and-swap is left as it was.
  const bool is_ours = id != 0 && id_of(snapshot.metadata) == id;
  if (is_ours && snapshot.metadata->cas.id != 0)
    note_earlier_lease(server, key.text(), id, earlier, WriteAs::creator);
  return snapshot;
}

/// Gives the client's current list to all of its servers, if none of them has a confirmed one.
/// Stops if another client interferes.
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

  // All items are added before any is confirmed. Otherwise two clients with different lists could
  // each lock at one server, before they meet at the server that they have in common (PROTOCOL.md,
  // "Rules of the server list").
  for (Server* server : list.servers()) {
    const auto fill = [&](ServerMetadata& metadata, const ClockReading& /*reading*/) {
      metadata.list = {list.text(), server->name()};
      return true;
    };
    if (!check(*server, add_metadata(*server, key, lease, {}, 0, fill))) return;
  }

  // A server may have lost its item since, and got another list.
  struct Read {
    Server* server;
    Snapshot snapshot = {};
  };
  std::vector<Read> all;
  for (Server* server : list.servers()) all.push_back({server});
  in_parallel_or_throw(all,
                       [&](Read& one) { one.snapshot = read_metadata(*one.server, key.text()); });
  std::uint64_t highest = 0;
  for (const auto& [server, snapshot] : all) {
    if (!check(*server, snapshot)) return;
    highest = std::max(highest, snapshot.metadata->parsed->fencing_epoch);
  }

  std::erase_if(all, [](const Read& one) { return is_confirmed(one.snapshot.metadata); });

  // Two servers behind one address would each grant the same key.
  const unsigned generation = process_generation();
  constexpr std::size_t most = 8;  // each check opens several connections
  for_each_chunk(all, most, [&](const auto part) {
    in_parallel_or_throw(part, [&](const Read& one) {
      check_not_load_balanced(membership_tracker, *one.server, key);
    });
  });
  if (generation != process_generation()) return;  // an observer has forked during the checks

  // Each item is confirmed with the highest number, so that it remembers those of the others.
  for (const auto& [server, snapshot] : all) {
    ServerMetadata metadata = *snapshot.metadata->parsed;
    metadata.confirmed = true;
    const auto confirm = [&](const ClockReading& reading, std::int64_t /*created_at*/) {
      // If the item is from before a flush, an epoch with a higher number may have come between.
      if (RestartTracker::is_before(metadata, reading.flushes))
        highest = std::max(highest, reading.time_based_epoch());
      assert(highest >= metadata.fencing_epoch);  // or fencing tokens would fall
      metadata.fencing_epoch = highest;
      return std::optional(metadata);
    };
    const Snapshot written = write_metadata(*server, key.text(), confirm, snapshot.metadata->cas);
    if (!is_confirmed(written.metadata)) return;
  }
}

/// The `silent` server may be the only one that knows another list, by which locks are held.
[[noreturn]] void refuse_first_list(const Routing& list, const Server& silent,
                                    const std::string& error, const Key& key) {
  throw Unavailable(
      fmt::format("no server has recorded the list \"{}\" yet, and {} does not respond: all "
                  "servers must be reachable when a list is first used ({}){}",
                  list.text(), silent.name(), error, advice_without(list, silent)),
      key.text(), silent.name());
}

/// Adds an unconfirmed item with the list of the `first` survey. The client's own list would not
/// do, because it may be from before a move. `incarnation` is that of the server before the survey.
Snapshot restore_metadata(Server& here, const Survey& first, std::uint64_t incarnation,
                          const Key& key, milliseconds lease) {
  const auto fill = [&](ServerMetadata& metadata, const ClockReading& reading) {
    copy_lists(metadata, first, here);
    metadata.next
        .reset();  // the format has no unconfirmed move; confirm_metadata() adds the second list

    // Add nothing after one more restart, because the surveyed number may have been used meanwhile.
    return reading.incarnation() == incarnation;
  };
  return add_metadata(here, key, lease, first.longest, first.highest, fill);
}

/// Confirms the item with the lists of a `second` survey, which has begun after the item was seen.
void confirm_metadata(MembershipTracker& membership_tracker, Server& here,
                      VersionedMetadata versioned, const Survey& second, const Key& key,
                      milliseconds lease) {
  assert(versioned.parsed && !versioned.parsed->confirmed);
  ServerMetadata metadata = *versioned.parsed;
  check_not_load_balanced(membership_tracker, here, key);

  // The other servers use a shared number at once, and may restart. So it is stored here first. If
  // their number equals this item's, another client is sharing it, and raising it would undo that
  // work (PROTOCOL.md, "Rules of fencing tokens").
  if (metadata.fencing_epoch < second.highest) {
    metadata.fencing_epoch =
        std::min(second.highest + 2, ServerMetadata::max_fencing_epoch);  // a move may use +1
    const auto written = replace_metadata(here, key.text(), metadata, versioned.cas).metadata;
    const bool is_stored = written && written->parsed && *written->parsed == metadata;
    if (!is_stored) return;
    versioned = *written;
  }
  share_fencing_epoch(second, metadata.fencing_epoch, key);

  copy_lists(metadata, second, here);
  metadata.confirmed = true;
  metadata.max_lease = std::max({metadata.max_lease, lease, second.longest});
  (void)replace_metadata(here, key.text(), metadata, versioned.cas);
}

}  // namespace

void bootstrap_metadata(MembershipTracker& membership_tracker, Server& here, const Key& key,
                        milliseconds lease) {
  Snapshot snapshot = read_metadata(here, key.text());
  if (is_confirmed(snapshot.metadata)) return;  // another client was faster

  std::vector<const Server*> unresponsive;
  const Survey first = query_others(membership_tracker, membership_tracker.membership(), here,
                                    /*id=*/0, key, unresponsive);
  if (!first.best) {
    const Routing& list = *membership_tracker.membership().list;
    if (!unresponsive.empty()) refuse_first_list(list, *unresponsive.front(), first.error, key);

    // Threads with keys at different servers would each check all servers, so they meet at the
    // first.
    list.servers().front()->first_contact().run(
        key.text(), [&] { begin_list(membership_tracker, key, lease); });
    return;
  }

  membership_tracker.report_list_change(here);
  if (!snapshot.metadata)
    snapshot = restore_metadata(here, first, snapshot.incarnation, key, lease);
  if (!snapshot.metadata) return;  // the server has restarted again, or is full
  check_cas(here, *snapshot.metadata, key);
  const ServerMetadata* const metadata = metadata_in(snapshot);
  if (metadata == nullptr || metadata->confirmed) return;
  membership_tracker.check_self_entries(here, *metadata, key);

  // If a move has reached only some servers, the client may have learned the old list last. This
  // item gets both lists all the same, so the servers of both need its number.
  Membership asked = membership_tracker.membership();
  if (asked.next == nullptr && first.best->next)
    asked.next = &membership_tracker.routing_of(*first.best->next, here, key);

  // A whole move may have passed since the first survey. Now that this item exists, a mover will
  // read it, or has already written what the second survey finds. If that finds no list, the item
  // stays unconfirmed, and the caller begins again.
  const Survey second =
      query_others(membership_tracker, asked, here, metadata->id, key, unresponsive);
  if (second.best)
    confirm_metadata(membership_tracker, here, *snapshot.metadata, second, key, lease);
}

}  // namespace memcachedlock::detail
