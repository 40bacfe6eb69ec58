// The servers at which a key must be locked.
#pragma once

#include "../server/server.hpp"
#include "../wire/server_item.hpp"
#include "current_lists.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// The servers at which a key must be locked, by the item of one of them. While the server list
/// changes, there may be two.
struct Placement {
  bool includes_this_server = false;  ///< the server that has the item is a home
  Server* current_home = nullptr;     ///< another server, by the current or the old list
  Server* next_home = nullptr;        ///< another server, by the new list
  [[nodiscard]] bool is_only_this_server() const {
    return includes_this_server && current_home == nullptr && next_home == nullptr;
  }
};

/// Returns where a key must be locked by an item of the server `at`. Throws ServerError if the item
/// has no valid list.
[[nodiscard]] Placement placement_of(CurrentLists& lists, const ServerItem& item, Server& at,
                                     const Key& key);

}  // namespace memcachedlock::detail
