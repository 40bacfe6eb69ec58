#include <fmt/format.h>

#include <algorithm>

#include "../cluster/cluster.hpp"
#include "fleet.hpp"
#include "memcachedlock/move_servers.hpp"

namespace memcachedlock {

std::vector<ServerState> show_servers(const MemcachedClient& client) {
  detail::CurrentLists& lists = detail::Cluster::of(client).lists();
  const detail::Fleet fleet(lists, {&lists.configured()});
  std::vector<ServerState> result;
  for (const detail::FleetServer& one : fleet.all()) {
    ServerState& state = result.emplace_back();
    state.server = one.server->name();
    state.trouble = one.error;
    const detail::ServerItem* const item = one.item();
    if (item == nullptr) continue;
    state.list = item->list.text;
    if (item->next) state.next = item->next->text;
    state.in_use = !item->list.self.empty() || (item->next && !item->next->self.empty());
    state.confirmed = item->confirmed;
    state.id = fmt::format("{:016x}", item->id);
    state.epoch = item->number;
    state.longest_lease = item->max_lease;
  }
  std::sort(result.begin(), result.end(), [](const ServerState& one, const ServerState& other) {
    return one.server < other.server;
  });
  return result;
}

}  // namespace memcachedlock
