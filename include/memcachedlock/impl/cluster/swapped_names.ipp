#include "swapped_names.hpp"

#include <algorithm>
#include <chrono>
#include <set>
#include <vector>

#include "../server/memos.hpp"
#include "../server/server_items.hpp"
#include "other_servers.hpp"

namespace memcachedlock::detail {

namespace {

/// Whether the items differ from this client's only in their marks, and no two names lead to one
/// server. A server without an item is fine.
bool are_only_swapped(const std::vector<OtherAnswer>& all, const Routing& list) {
  std::set<std::uint64_t> ids;
  return std::ranges::all_of(all, [&](const OtherAnswer& one) {
    if (!one.item) return one.error.empty();
    const ServerItem* const item = one.item->item.get();
    return item != nullptr && !item->next && item->list.text == list.text() &&
           !item->list.self.empty() && ids.insert(item->id).second;
  });
}

/// Makes the item unconfirmed. Returns whether it has been so for longer than any lease.
bool has_lapsed(Server& server, SeenItem seen, const Key& key) {
  const std::int64_t time = server.time(key);
  const std::optional<Memo> doubt = last_doubt(server, key.text());
  const std::chrono::seconds age(doubt ? time - static_cast<std::int64_t>(doubt->number) : time);
  if (seen.item->confirmed) {
    // Each doubt costs the clients that agree some requests.
    if (age.count() < 0) return false;
    ServerItem item = *seen.item;
    item.confirmed = false;
    const auto written = replace_item(server, key.text(), item, seen.cas).server_item;
    if (!written || !written->item || *written->item != item) return false;
    seen = *written;
  } else if (doubt && doubt->subject == seen.cas.id) {
    constexpr std::chrono::milliseconds first_lease{2'000};  // of a waiter that is notified
    return age >= by_any_clock(std::max(seen.item->max_lease, first_lease));
  }
  note_doubt(server, key.text(), seen.cas.id, server.latest_time());
  return false;
}

}  // namespace

bool settle_names(CurrentLists& lists, const ServersDiffer& error, const Key& key) {
  const Membership& now = lists.membership();
  if (now.next != nullptr || error.theirs() != error.ours()) return false;
  const std::vector<Server*>& servers = now.list->servers();
  if (std::ranges::none_of(servers, &Server::has_name)) return false;
  for (Server* const server : servers) server->disconnect();  // our own DNS may have been stale
  std::vector<OtherAnswer> all = send_to_all(servers, key);
  if (!are_only_swapped(all, *now.list)) return false;
  std::erase_if(all, [](const OtherAnswer& one) { return !one.item; });
  std::uint64_t highest = 0;
  for (const OtherAnswer& one : all) highest = std::max(highest, one.item->item->number);
  std::erase_if(all, [](const auto& one) { return one.item->item->list.self == one.from->name(); });
  bool have_lapsed = true;
  for (const OtherAnswer& one : all) have_lapsed &= has_lapsed(*one.from, *one.item, key);
  if (!have_lapsed) return false;
  for (const OtherAnswer& one : all) {
    ServerItem item = *one.item->item;
    item.list.self = one.from->name();
    // The keys change their server, so their fencing tokens need a higher number.
    item.number = std::min(highest + 2, ServerItem::max_number);
    (void)replace_item(*one.from, key.text(), item, one.item->cas);
  }
  lists.disagreement().clear();
  return true;
}

}  // namespace memcachedlock::detail
