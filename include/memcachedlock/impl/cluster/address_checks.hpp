// Checks that an address leads to one server, and always to the same one.
#pragma once

#include "../server/server.hpp"
#include "current_lists.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Throws ServersDiffer once if the host name now leads to another server that other clients use
/// already. This client then follows the name. The look-up runs in the background: see
/// name_watch.hpp.
void check_name(CurrentLists& lists, Server& server, const Key& key);
/// Throws ServersDiffer if the addresses of the host name lead to several servers. Reads the
/// server's item at each of them.
void check_addresses(CurrentLists& lists, Server& server, const Key& key);
/// The same for the addresses at which this client has reached the server.
void check_former_addresses(CurrentLists& lists, Server& server, const Key& key);
/// Throws ServersDiffer if several servers take turns behind the address, as with a load balancer.
/// Also throws it for the configuration address of a managed cluster. Opens several connections, so
/// it is called once for each start of a server, before the server's item is confirmed.
void check_one_server(CurrentLists& lists, Server& server, const Key& key);

}  // namespace memcachedlock::detail
