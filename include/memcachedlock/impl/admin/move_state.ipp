// Determines the progress of a server list change (PROTOCOL.md, "Changing the server list"). The
// coordinator keeps no state of its own, so an interrupted change resumes from what the server
// metadata shows:
//
//   the metadata has     the coordinator stopped            next step
//   no confirmed list    -                                  first_list
//   OLD at any server    before it reached all servers      begin
//   OLD>NEW              before its first write of NEW      begin, which waits again in full
//   OLD>NEW and NEW      after that write                   finish
//   NEW, but one is lost at the end                         finish
//   NEW                  at the end                         nothing
//   NEW>OTHER            in a change away from NEW          revert
//
// check_all() first rejects servers that cannot take part, and take_census() classifies the
// metadata. inspect_move() and next_step() then choose the row, and move_servers.ipp runs its step.
#include "move_state.hpp"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cassert>
#include <cstddef>
#include <set>
#include <string>

#include "../cluster/address_checks.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

using Problems = std::vector<std::string>;

std::string refusal(const Problems& problems) {
  return fmt::format("the server list was not changed: {}", fmt::join(problems, "; "));
}

void refuse_if_any(const Problems& problems) {
  if (!problems.empty()) throw ServerError(refusal(problems));
}

/// Returns whether the server has compare-and-swap disabled. The coordinator must know this before
/// its first write, or it would direct clients to a server that cannot grant locks.
bool lacks_cas(const ServerView& view) {
  // Without compare-and-swap, every item has the CAS id 0. Avoid querying the settings in this
  // case, because a rejected query closes the connection, which would invalidate the CAS id that
  // the coordinator has read.
  if (view.versioned) return view.versioned->cas.id == 0;

  Server& server = *view.server;
  const Statistics settings = server.execute({}, &Connection::read_settings);
  if (const auto cas = settings.find("cas_enabled"); cas != settings.end()) {
    return cas->second == "no";
  }

  // The server hides its settings, so write a short-lived item and look at its CAS id.
  const std::string name = server.options().prefix + "^cas";
  const Connection::Write probe{
      .key = name, .command = Connection::Command::add, .value = "1", .expiry = 10};
  const auto metadata = server.write_and_read_items({&probe, 1}, {}).front().lock;
  return metadata && metadata->cas.id == 0;
}

/// Appends to `problems` any reason why the server cannot take part in the change.
void check(MembershipTracker& membership_tracker, const ClusterView& cluster_view,
           const ServerView& view, const Routing& to, Problems& problems) {
  if (view.gone) return;
  if (!view.error.empty()) {
    problems.push_back(view.error);
    return;
  }

  try {
    if (lacks_cas(view)) {
      problems.push_back(fmt::format("{} runs without compare-and-swap (-C)", view.server->name()));
    }
    check_addresses(membership_tracker, *view.server, placeholder_key());
  } catch (const Error& error) {
    problems.emplace_back(error.what());
  }

  // The metadata marks only one list entry as the server itself, so clients would reject a second
  // name for it.
  for (const ServerView& other : cluster_view.all()) {
    if (&other == &view) break;
    const bool are_both_listed = has_server(to, *view.server) && has_server(to, *other.server);
    if (are_both_listed && is_same_server(view, other)) {
      problems.push_back(
          fmt::format("{} and {} are the same server", other.server->name(), view.server->name()));
    }
  }
}

void check_all(MembershipTracker& membership_tracker, const ClusterView& cluster_view,
               const Routing& to) {
  Problems problems;
  for (const ServerView& view : cluster_view.all())
    check(membership_tracker, cluster_view, view, to, problems);

  // Distinguish an outage from other problems, because the caller can simply retry after
  // Unavailable, but must fix something after ServerError.
  const auto unresponsive = std::ranges::count_if(cluster_view.all(), &ServerView::is_unresponsive);
  const bool is_only_an_outage = problems.size() == static_cast<std::size_t>(unresponsive);
  if (!problems.empty() && is_only_an_outage) throw Unavailable(refusal(problems));
  refuse_if_any(problems);
}

/// Updates the highest fencing epoch, the longest lease and `has_lost_memory` in `state` from one
/// server's metadata.
void accumulate_state(MoveState& state, const ServerView& view, const Routing& to) {
  const ServerMetadata* const metadata = view.metadata();
  const bool is_in_new_list = has_server(to, *view.server);
  if (metadata == nullptr) {
    state.has_lost_memory = state.has_lost_memory || is_in_new_list;
    return;
  }

  state.highest_fencing_epoch =
      std::max({state.highest_fencing_epoch, metadata->fencing_epoch, metadata->floor});
  state.longest_lease = std::max(state.longest_lease, metadata->max_lease);

  // Metadata that is recreated during the change starts out unconfirmed. Its fencing epoch is above
  // the floor and is then copied to the other servers, so any server may reveal the loss.
  const bool is_recreated =
      !metadata->confirmed || (metadata->next && metadata->fencing_epoch > metadata->floor);
  state.has_lost_memory = state.has_lost_memory || (is_in_new_list && is_recreated);
}

/// A summary of which lists the servers store.
struct Census {
  /// The old list, or null if there is none.
  const Routing* from = nullptr;
  /// The servers that store only the new list.
  std::vector<const Server*> servers_with_new_list;
  /// The lists stored on servers that are not themselves in the list.
  std::set<std::string> lists_of_removed_servers;
  /// Whether all servers of the new list store only that list, and no other list is in use.
  bool is_complete = true;
  bool any_confirmed = false;
  bool any_old = false;       ///< Some server stores only the old list.
  bool needs_revert = false;  ///< Some server is changing away from the new list.
};

/// Classifies the metadata of all servers. Throws ServerError if they disagree about the old list,
/// or if a change to a third list is in progress.
Census take_census(MembershipTracker& membership_tracker, const ClusterView& cluster_view,
                   const Routing& to) {
  Census census;
  Problems problems;
  for (const ServerView& view : cluster_view.all()) {
    const ServerMetadata* const metadata = view.metadata();
    const bool is_in_new_list = has_server(to, *view.server);

    // A server without confirmed metadata grants no locks, and says nothing about the progress of
    // the change.
    if (metadata == nullptr) {
      census.is_complete = census.is_complete && !is_in_new_list;
      continue;
    }
    if (!metadata->confirmed) {
      census.is_complete = false;
      continue;
    }

    census.any_confirmed = true;
    if (view.has_only(to)) {
      census.servers_with_new_list.push_back(view.server);
      continue;
    }

    if (metadata->list.self.empty() && !metadata->next) {
      // An earlier change to another list removed this server.
      census.lists_of_removed_servers.insert(metadata->list.text);
      census.is_complete = census.is_complete && !is_in_new_list;
      continue;
    }

    // The server is in use with another list, or with two.
    census.is_complete = false;
    census.any_old = census.any_old || !metadata->next;
    if (metadata->next && metadata->list.text == to.text()) {
      census.needs_revert = true;
      census.from = &membership_tracker.known().routing(metadata->next->text);
      continue;
    }

    // The metadata holds at most two lists, so adding a third would drop a home server on which
    // keys are still locked.
    if (metadata->next && metadata->next->text != to.text()) {
      problems.push_back(
          fmt::format("{} is already moving to \"{}\": finish that change first (memcachedlock "
                      "servers move --to {})",
                      view.server->name(), metadata->next->text, metadata->next->text));
      continue;
    }

    // Clients with two different old lists could lock the same key on different servers.
    const Routing& from = membership_tracker.known().routing(metadata->list.text);
    if (census.from != nullptr && census.from != &from) {
      problems.push_back(fmt::format("{} uses the server list \"{}\", but other servers use \"{}\"",
                                     view.server->name(), from.text(), census.from->text()));
    }
    census.from = &from;
  }
  refuse_if_any(problems);
  return census;
}

/// Refuses to revert a change that some server has already completed. A client may then hold a key
/// only on its new home server, and the original home server would grant the key a second time.
void check_revert_is_safe(const ClusterView& cluster_view, const Census& census) {
  assert(census.from != nullptr);
  const Routing& from = *census.from;
  const bool has_ended = census.lists_of_removed_servers.contains(from.text()) ||
                         std::any_of(cluster_view.all().begin(), cluster_view.all().end(),
                                     [&](const ServerView& view) {
                                       return view.has_only(from) && view.metadata()->confirmed;
                                     });
  if (!has_ended) return;
  refuse_if_any(
      {fmt::format("the move to \"{}\" has reached its last step: finish it, and then move back "
                   "(memcachedlock servers move --to {})",
                   from.text(), from.text())});
}

/// Checks that each server declared gone is in the old list and not in the new one. The coordinator
/// writes nothing to such a server, so keys that the new list assigned to it could never be locked.
void check_gone(const MembershipTracker& membership_tracker, const std::vector<ServerAddress>& gone,
                const Routing* from, const Routing& to) {
  Problems problems;
  for (const ServerAddress& address : gone) {
    const Server* const server = membership_tracker.known().find_server(address);
    const bool is_in_old_list =
        server != nullptr && (from == nullptr || has_server(*from, *server));
    if (!is_in_old_list || has_server(to, *server)) {
      problems.push_back(fmt::format(
          "{} cannot be declared gone: it must be in the old list and not in the new one",
          address.to_string()));
    }
  }
  refuse_if_any(problems);
}

MoveState::Next next_step(const Census& census, const Routing& to) {
  // Ignore servers that are in neither list. An earlier change to the same list removed them, so
  // they say nothing about this one.
  const bool has_reached_last_step =
      std::ranges::any_of(census.servers_with_new_list, [&](const Server* server) {
        return census.from == nullptr || has_server(to, *server) ||
               has_server(*census.from, *server);
      });

  if (!census.any_confirmed) return MoveState::Next::first_list;
  if (has_reached_last_step && census.is_complete) return MoveState::Next::nothing;

  // A server that stores only the old list may have granted leases since the wait, in which case
  // the change must start over.
  if (has_reached_last_step && !census.any_old) return MoveState::Next::finish;
  if (census.from == nullptr) {
    refuse_if_any(
        {"none of the reachable servers is in the current server list; pass the current list as "
         "--servers"});
  }
  return MoveState::Next::begin;
}

}  // namespace

MoveState inspect_move(MembershipTracker& membership_tracker, const ClusterView& cluster_view,
                       const Routing& to, const std::vector<ServerAddress>& gone) {
  check_all(membership_tracker, cluster_view, to);

  MoveState state;
  for (const ServerView& view : cluster_view.all()) accumulate_state(state, view, to);
  const Census census = take_census(membership_tracker, cluster_view, to);
  state.from = census.from;

  if (census.needs_revert) {
    check_revert_is_safe(cluster_view, census);
    state.next = MoveState::Next::revert;
    return state;
  }

  check_gone(membership_tracker, gone, state.from, to);
  state.next = next_step(census, to);
  return state;
}

}  // namespace memcachedlock::detail
