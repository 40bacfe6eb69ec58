#include "bootstrap.hpp"

#include <fmt/format.h>

#include <algorithm>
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
struct Known {
  std::shared_ptr<const ServerItem> best;  // the confirmed item that is furthest in a move
  std::vector<OtherAnswer> confirmed;      // the answers with a confirmed item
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

/// Asks the servers that are avoided only if no other has a list. No lock is granted without them
/// then, and they may be back.
std::vector<OtherAnswer> ask_for_list(std::vector<Server*> servers, const Key& key) {
  std::vector<Server*> avoided;
  std::erase_if(servers, [&](Server* server) {
    if (!server->breaker().is_silent()) return false;
    avoided.push_back(server);
    return true;
  });
  std::vector<OtherAnswer> answers = send_to_all(servers, key);
  const auto has_list = [](const OtherAnswer& answer) { return is_confirmed(answer.item); };
  if (!avoided.empty() && std::ranges::none_of(answers, has_list)) {
    for (OtherAnswer& answer : send_to_all(avoided, key)) answers.push_back(std::move(answer));
  }
  return answers;
}

/// Reads the items of the other servers of `asked`, except those in `unresponsive`, and adds those
/// that do not answer. `id` is that of the item of `here`, which shows by what other names the
/// lists know it.
Known query_others(CurrentLists& lists, Membership asked, const Server& here, std::uint64_t id,
                   const Key& key, std::vector<const Server*>& unresponsive) {
  Known known;
  std::vector<Server*> others = other_servers(asked, &here);
  std::erase_if(others, [&](const Server* other) {
    return std::find(unresponsive.begin(), unresponsive.end(), other) != unresponsive.end();
  });
  for (const OtherAnswer& answer : ask_for_list(std::move(others), key)) {
    try {
      if (!answer.error.empty()) throw Unavailable(answer.error);
      if (answer.item && !answer.item->item) {
        reject_server_item(*answer.from, answer.item->text, lists.options(), key);
      }
    } catch (const Error& error) {
      unresponsive.push_back(answer.from);
      known.error = error.what();
      continue;
    }
    if (!answer.item) continue;
    const ServerItem& item = *answer.item->item;
    if (item.id == id) known.own_names.push_back(answer.from->name());
    known.highest = std::max({known.highest, item.number, item.floor});
    known.longest = std::max(known.longest, item.max_lease);
    lists.check_marks(*answer.from, item, key);
    if (!item.confirmed) continue;
    known.confirmed.push_back(answer);
    learn_with_others(lists, *answer.from, *answer.item, key);
    if (!known.best || is_further(item, *known.best)) known.best = answer.item->item;
  }
  return known;
}

/// Gives an item of the server `here` the lists that the others have, and marks `here` in them.
void copy_lists(ServerItem& item, const Known& known, const Server& here) {
  const auto marked = [&](const MarkedList& list) -> MarkedList {
    if (names_server(list.text, here.name())) return {list.text, here.name()};
    for (const std::string& name : known.own_names) {
      if (names_server(list.text, name)) return {list.text, name};
    }
    return {list.text, {}};
  };
  item.list = marked(known.best->list);
  item.next.reset();
  if (known.best->next) item.next = marked(*known.best->next);
  item.floor = known.best->floor;
}

/// Raises the numbers of the other servers to `number`, so that they remember it if this server
/// loses its item, or is gone.
void share_number(const Known& known, std::uint64_t number, const Key& key,
                  const ClientOptions& options) {
  in_parallel(known.confirmed, [&](const OtherAnswer& other) {
    try {
      update_item(*other.from, key, other.item, options,
                  [&](ServerItem& item) { item.number = std::max(item.number, number); });
    } catch (const std::exception&) {  // a server that fails must not keep this one from serving
    }
  });
}

/// Returns advice for the end of an error text: how the operator can go on if the server `gone`
/// does not come back.
std::string advice_without(const Routing& list, const Server& gone) {
  std::vector<ServerAddress> rest = list.addresses();
  std::erase(rest, gone.address());
  return fmt::format("; if it is gone for good: memcachedlock servers move --to {} --gone {}",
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
  // A server without compare-and-swap is left as it was.
  if (id != 0 && id_of(seen.server_item) == id && seen.server_item->cas.id != 0)
    note_earlier_lease(server, key.text(), id, earlier, WriteAs::maker);
  return seen;
}

/// Gives the client's current list to all of its servers, if none of them has a confirmed one.
/// Writes all items unconfirmed first, and then confirms them with the highest of their numbers.
/// Stops if another client interferes. Only the writes need the order of the list.
void begin_list(CurrentLists& lists, const Key& key, milliseconds lease) {
  const Routing& list = *lists.membership().list;
  const auto check = [&](Server& server, const Snapshot& seen) {
    if (!seen.server_item) return false;
    check_cas(server, *seen.server_item, key);
    if (!seen.server_item->item) {
      reject_server_item(server, seen.server_item->text, lists.options(), key);
    }
    lists.learn(server, *seen.server_item, key);
    return true;
  };
  for (Server* server : list.servers()) {
    const auto fill = [&](ServerItem& item, const ClockReading& /*reading*/) {
      item.list = {list.text(), server->name()};
      return true;
    };
    if (!check(*server, add_item(*server, key, lease, {}, 0, fill))) return;
  }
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
    highest = std::max(highest, seen.server_item->item->number);
  }
  std::erase_if(all, [](const Read& one) { return is_confirmed(one.seen.server_item); });
  const unsigned generation = process_generation();
  constexpr std::size_t most = 8;  // each check opens several connections
  for_each_part(all, most, [&](const auto part) {
    in_parallel_or_throw(part, [&](const Read& one) { check_one_server(lists, *one.server, key); });
  });
  if (generation != process_generation()) return;  // an observer has forked during the checks
  for (const auto& [server, seen] : all) {
    ServerItem item = *seen.server_item->item;
    item.confirmed = true;
    const auto confirm = [&](const ClockReading& reading, std::int64_t /*made*/) {
      // If a flush has overtaken the item, an epoch with a higher number may have come between.
      if (RestartTracker::is_before(item, reading.flushes))
        highest = std::max(highest, reading.time_number());
      item.number = highest;
      return std::optional(item);
    };
    const Snapshot written = write_item(*server, key.text(), confirm, seen.server_item->cas);
    if (!is_confirmed(written.server_item)) return;
  }
}

}  // namespace

void bootstrap_server_item(CurrentLists& lists, Server& here, const Key& key, milliseconds lease) {
  Snapshot seen = read_item(here, key.text());
  if (is_confirmed(seen.server_item)) return;
  std::vector<const Server*> unresponsive;
  const Known first = query_others(lists, lists.membership(), here, 0, key, unresponsive);
  if (!first.best) {
    if (!unresponsive.empty()) {
      const Routing& list = *lists.membership().list;
      throw Unavailable(
          fmt::format("no server of \"{}\" knows that they are used together, and {} does not "
                      "answer: a new list needs all of its servers once ({}){}",
                      list.text(), unresponsive.front()->name(), first.error,
                      advice_without(list, *unresponsive.front())),
          key.text(), unresponsive.front()->name());
    }
    // Threads with keys at different servers would each check all servers.
    Server& first_server = *lists.membership().list->servers().front();
    first_server.first_contact().run(key.text(), [&] { begin_list(lists, key, lease); });
    return;
  }
  lists.announce(here);
  if (!seen.server_item) {
    const auto fill = [&](ServerItem& item, const ClockReading& reading) {
      copy_lists(item, first, here);
      item.next.reset();
      // After one more restart, the others may have a number that this server has used meanwhile.
      return reading.start_number() == seen.start;
    };
    seen = add_item(here, key, lease, first.longest, first.highest, fill);
  }
  if (!seen.server_item) return;
  check_cas(here, *seen.server_item, key);
  if (!seen.server_item->item || seen.server_item->item->confirmed) return;
  // The other servers are read again, now that this item exists. A client that moves the list will
  // read this item, or has already written what is read here.
  ServerItem item = *seen.server_item->item;
  lists.check_marks(here, item, key);
  // To the client, a move that has reached only some servers may seem to have gone back. This item
  // gets both lists all the same, so the servers of both need its number.
  Membership asked = lists.membership();
  if (asked.next == nullptr && first.best->next)
    asked.next = &lists.routing_of(*first.best->next, here, key);
  const Known second = query_others(lists, asked, here, item.id, key, unresponsive);
  if (!second.best) return;
  check_one_server(lists, here, key);
  // The other servers use a shared number at once, and may restart. So it is stored here first. If
  // their number equals this item's, another client is sharing it, and raising it would undo that
  // work.
  if (item.number < second.highest) {
    item.number = std::min(second.highest + 2, ServerItem::max_number);
    seen = replace_item(here, key.text(), item, seen.server_item->cas);
    if (!seen.server_item || !seen.server_item->item || *seen.server_item->item != item) return;
  }
  share_number(second, item.number, key, lists.options());
  copy_lists(item, second, here);
  item.confirmed = true;
  item.max_lease = std::max({item.max_lease, lease, second.longest});
  (void)replace_item(here, key.text(), item, seen.server_item->cas);
}

}  // namespace memcachedlock::detail
