// How a server gets its item, at its first use or after it has lost its memory (PROTOCOL.md, "Rules
// of the server list").
//
// bootstrap_server_item() asks the other servers. If one of them has a list, restore_item() copies
// it, and confirm_item() lets it grant locks. If none has, as with a list of one server,
// begin_list() gives the client's own list to all.
//
// Many clients may do this at once, and any of them may die. So an item is made by `add`, which
// only one wins, and is unconfirmed at first. Each client then works on the item that it reads
// back, whoever has made it, and changes it only by `cas`. A client that loses such a `cas` just
// returns, and Cluster::agree_on_item() reads the item again.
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
#include "../server/memos.hpp"
#include "../server/server_items.hpp"
#include "address_checks.hpp"
#include "memcachedlock/error.hpp"
#include "other_servers.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

/// What the other servers of the lists know.
struct Survey {
  std::shared_ptr<const ServerItem> best;  // the confirmed item that is furthest in a move
  std::vector<PeerResponse> confirmed;     // the answers with a confirmed item
  std::uint64_t highest = 0;               // the highest number for fencing tokens
  milliseconds longest{0};                 // the longest lease
  std::vector<std::string> own_names;      // other names of the server whose item is made
  std::string error;                       // why a server did not answer
};

/// Whether `one` is the later of two states of a move.
bool is_further(const ServerItem& one, const ServerItem& other) {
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
  const auto has_list = [](const PeerResponse& response) { return is_confirmed(response.item); };
  if (!avoided.empty() && std::ranges::none_of(responses, has_list)) {
    for (PeerResponse& response : send_to_all(avoided, key))
      responses.push_back(std::move(response));
  }
  return responses;
}

/// Reads the items of the other servers of `asked`, except those in `unresponsive`, and adds those
/// that do not answer. `id` is that of the item of `here`, which shows by what other names the
/// lists know it. It is 0 while the server may have no item.
Survey query_others(CurrentLists& lists, Membership asked, const Server& here, std::uint64_t id,
                    const Key& key, std::vector<const Server*>& unresponsive) {
  Survey survey;
  std::vector<Server*> others = other_servers(asked, &here);
  std::erase_if(others, [&](const Server* other) {
    return std::find(unresponsive.begin(), unresponsive.end(), other) != unresponsive.end();
  });

  for (const PeerResponse& response : ask_for_list(std::move(others), key)) {
    try {
      if (!response.error.empty()) throw Unavailable(response.error);
      if (response.item && !response.item->item) {
        reject_server_item(*response.from, response.item->text, key);
      }
    } catch (const Error& error) {
      unresponsive.push_back(response.from);
      survey.error = error.what();
      continue;
    }
    if (!response.item) continue;

    // Even an unconfirmed item may have a number that others use, or the lease of a holder.
    const ServerItem& item = *response.item->item;
    if (item.id == id) survey.own_names.push_back(response.from->name());
    survey.highest = std::max({survey.highest, item.fencing_epoch, item.floor});
    survey.longest = std::max(survey.longest, item.max_lease);
    lists.check_self_entries(*response.from, item, key);

    // Its list counts only once it is confirmed, because it may be from before a move.
    if (!item.confirmed) continue;
    survey.confirmed.push_back(response);
    learn_with_others(lists, *response.from, *response.item, key);
    if (!survey.best || is_further(item, *survey.best)) survey.best = response.item->item;
  }
  return survey;
}

/// Gives an item of the server `here` the lists that the others have, and marks `here` in them.
void copy_lists(ServerItem& item, const Survey& survey, const Server& here) {
  assert(survey.best && survey.best->confirmed);
  const auto with_self = [&](const StoredServerList& list) -> StoredServerList {
    if (names_server(list.text, here.name())) return {list.text, here.name()};
    for (const std::string& name : survey.own_names) {
      if (names_server(list.text, name)) return {list.text, name};
    }
    return {list.text, {}};
  };

  item.list = with_self(survey.best->list);
  item.next.reset();
  if (survey.best->next) item.next = with_self(*survey.best->next);
  item.floor = survey.best->floor;
}

/// Raises the numbers of the other servers to `fencing_epoch`, so that they remember it if this
/// server loses its item, or is gone.
void share_fencing_epoch(const Survey& survey, std::uint64_t fencing_epoch, const Key& key) {
  in_parallel(survey.confirmed, [&](const PeerResponse& other) {
    try {
      update_item(*other.from, key, other.item, [&](ServerItem& item) {
        item.fencing_epoch = std::max(item.fencing_epoch, fencing_epoch);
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
void check_cas(Server& server, const SeenItem& made, const Key& key) {
  if (made.cas.id != 0) return;
  remove_item(server, key.text());
  raise_no_cas(server, key);
}

/// Adds an unconfirmed item with the lists of `fill`, unless the server has an item. `earlier` is
/// the longest lease that other servers know. `fill` may return false to add nothing.
template <class Fill>
Snapshot add_item(Server& server, const Key& key, milliseconds lease, milliseconds earlier,
                  std::uint64_t highest, const Fill& fill) {
  RestartTracker& tracker = server.restart_tracker();
  std::uint64_t id = 0;
  const auto make = [&](const ClockReading& reading, std::int64_t made) {
    earlier = std::max(earlier, tracker.longest_lease());
    ServerItem item = tracker.make_item(std::max(lease, earlier), reading, made, highest);
    item.confirmed = false;
    id = item.id;
    return fill(item, reading) ? std::optional(item) : std::nullopt;
  };

  Snapshot seen = write_item(server, key.text(), make, std::nullopt);

  // Only the winner of the `add` tells restart guards which leases are from before. Without that
  // memo, they wait for any lease in the item. A server without compare-and-swap is left as it was.
  const bool is_ours = id != 0 && id_of(seen.server_item) == id;
  if (is_ours && seen.server_item->cas.id != 0)
    note_earlier_lease(server, key.text(), id, earlier, WriteAs::maker);
  return seen;
}

/// Gives the client's current list to all of its servers, if none of them has a confirmed one.
/// Stops if another client interferes.
void begin_list(CurrentLists& lists, const Key& key, milliseconds lease) {
  const Routing& list = *lists.membership().list;
  const auto check = [&](Server& server, const Snapshot& seen) {
    if (!seen.server_item) return false;
    check_cas(server, *seen.server_item, key);
    if (!seen.server_item->item) {
      reject_server_item(server, seen.server_item->text, key);
    }
    lists.learn(server, *seen.server_item, key);
    return true;
  };

  // All items are added before any is confirmed. Otherwise two clients with different lists could
  // each lock at one server, before they meet at the server that they have in common (PROTOCOL.md,
  // "Rules of the server list").
  for (Server* server : list.servers()) {
    const auto fill = [&](ServerItem& item, const ClockReading& /*reading*/) {
      item.list = {list.text(), server->name()};
      return true;
    };
    if (!check(*server, add_item(*server, key, lease, {}, 0, fill))) return;
  }

  // A server may have lost its item since, and got another list.
  struct Read {
    Server* server;
    Snapshot seen = {};
  };
  std::vector<Read> all;
  for (Server* server : list.servers()) all.push_back({server});
  in_parallel_or_throw(all, [&](Read& one) { one.seen = read_item(*one.server, key.text()); });
  std::uint64_t highest = 0;
  for (const auto& [server, seen] : all) {
    if (!check(*server, seen)) return;
    highest = std::max(highest, seen.server_item->item->fencing_epoch);
  }

  std::erase_if(all, [](const Read& one) { return is_confirmed(one.seen.server_item); });

  // Two servers behind one address would each grant the same key.
  const unsigned generation = process_generation();
  constexpr std::size_t most = 8;  // each check opens several connections
  for_each_part(all, most, [&](const auto part) {
    in_parallel_or_throw(part, [&](const Read& one) { check_one_server(lists, *one.server, key); });
  });
  if (generation != process_generation()) return;  // an observer has forked during the checks

  // Each item is confirmed with the highest number, so that it remembers those of the others.
  for (const auto& [server, seen] : all) {
    ServerItem item = *seen.server_item->item;
    item.confirmed = true;
    const auto confirm = [&](const ClockReading& reading, std::int64_t /*made*/) {
      // If the item is from before a flush, an epoch with a higher number may have come between.
      if (RestartTracker::is_before(item, reading.flushes))
        highest = std::max(highest, reading.time_based_epoch());
      assert(highest >= item.fencing_epoch);  // or fencing tokens would fall
      item.fencing_epoch = highest;
      return std::optional(item);
    };
    const Snapshot written = write_item(*server, key.text(), confirm, seen.server_item->cas);
    if (!is_confirmed(written.server_item)) return;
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
Snapshot restore_item(Server& here, const Survey& first, std::uint64_t incarnation, const Key& key,
                      milliseconds lease) {
  const auto fill = [&](ServerItem& item, const ClockReading& reading) {
    copy_lists(item, first, here);
    item.next.reset();  // the format has no unconfirmed move; confirm_item() adds the second list

    // Add nothing after one more restart, because the surveyed number may have been used meanwhile.
    return reading.incarnation() == incarnation;
  };
  return add_item(here, key, lease, first.longest, first.highest, fill);
}

/// Confirms the item with the lists of a `second` survey, which has begun after the item was seen.
void confirm_item(CurrentLists& lists, Server& here, SeenItem seen, const Survey& second,
                  const Key& key, milliseconds lease) {
  assert(seen.item && !seen.item->confirmed);
  ServerItem item = *seen.item;
  check_one_server(lists, here, key);

  // The other servers use a shared number at once, and may restart. So it is stored here first. If
  // their number equals this item's, another client is sharing it, and raising it would undo that
  // work (PROTOCOL.md, "Rules of fencing tokens").
  if (item.fencing_epoch < second.highest) {
    item.fencing_epoch =
        std::min(second.highest + 2, ServerItem::max_fencing_epoch);  // a move may use +1
    const auto written = replace_item(here, key.text(), item, seen.cas).server_item;
    const bool is_stored = written && written->item && *written->item == item;
    if (!is_stored) return;
    seen = *written;
  }
  share_fencing_epoch(second, item.fencing_epoch, key);

  copy_lists(item, second, here);
  item.confirmed = true;
  item.max_lease = std::max({item.max_lease, lease, second.longest});
  (void)replace_item(here, key.text(), item, seen.cas);
}

}  // namespace

void bootstrap_server_item(CurrentLists& lists, Server& here, const Key& key, milliseconds lease) {
  Snapshot seen = read_item(here, key.text());
  if (is_confirmed(seen.server_item)) return;  // another client was faster

  std::vector<const Server*> unresponsive;
  const Survey first = query_others(lists, lists.membership(), here, /*id=*/0, key, unresponsive);
  if (!first.best) {
    const Routing& list = *lists.membership().list;
    if (!unresponsive.empty()) refuse_first_list(list, *unresponsive.front(), first.error, key);

    // Threads with keys at different servers would each check all servers, so they meet at the
    // first.
    list.servers().front()->first_contact().run(key.text(), [&] { begin_list(lists, key, lease); });
    return;
  }

  lists.announce(here);
  if (!seen.server_item) seen = restore_item(here, first, seen.incarnation, key, lease);
  if (!seen.server_item) return;  // the server has restarted again, or is full
  check_cas(here, *seen.server_item, key);
  const ServerItem* const item = item_in(seen);
  if (item == nullptr || item->confirmed) return;
  lists.check_self_entries(here, *item, key);

  // If a move has reached only some servers, the client may have learned the old list last. This
  // item gets both lists all the same, so the servers of both need its number.
  Membership asked = lists.membership();
  if (asked.next == nullptr && first.best->next)
    asked.next = &lists.routing_of(*first.best->next, here, key);

  // A whole move may have passed since the first survey. Now that this item exists, a mover will
  // read it, or has already written what the second survey finds. If that finds no list, the item
  // stays unconfirmed, and the caller begins again.
  const Survey second = query_others(lists, asked, here, item->id, key, unresponsive);
  if (second.best) confirm_item(lists, here, *seen.server_item, second, key, lease);
}

}  // namespace memcachedlock::detail
