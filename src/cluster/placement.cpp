#include "cluster/placement.hpp"

namespace memcachedlock::detail {

Placement placement_of(CurrentLists& lists, const ServerItem& item, Server& at, const Key& key) {
  Placement placement;
  const auto ask = [&](const MarkedList& list, Server*& elsewhere) {
    Server& server = lists.routing_of(list, at, key).server_of(key);
    if (&server == &at || server.name() == list.self) {
      placement.includes_this_server = true;
    } else {
      elsewhere = &server;
    }
  };
  ask(item.list, placement.current_home);
  if (item.next) ask(*item.next, placement.next_home);
  return placement;
}

}  // namespace memcachedlock::detail
