#include "placement.hpp"

namespace memcachedlock::detail {

Placement placement_of(CurrentLists& lists, const ServerItem& item, Server& at, const Key& key) {
  Placement placement;
  const auto add_home = [&](const MarkedList& list, Server*& other_home) {
    Server& server = lists.routing_of(list, at, key).server_of(key);
    if (&server == &at || server.name() == list.self) {
      placement.includes_this_server = true;
    } else {
      other_home = &server;
    }
  };
  add_home(item.list, placement.current_home);
  if (item.next) add_home(*item.next, placement.next_home);
  return placement;
}

}  // namespace memcachedlock::detail
