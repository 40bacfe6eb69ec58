// Whether a host name still leads to the server that is in use.
#pragma once

#include "../server/server.hpp"
#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

/// Whether this client must follow a host name, because other clients already use the server to
/// which it leads now. Returns true only once. Must be called with each use of a server.
///
/// A name may be moved to another server while the old one still runs. Clients that run keep their
/// connections to the old one, and new clients go to the other. So a client that runs looks the
/// name up in the background, once a second at most. If the other server is unused, the client
/// leaves a marker there for 10 s, which keeps new clients from locking.
bool has_hostname_moved(Server& server);

/// Returns the options for a Server that stands for one address of `server`.
ClientOptions options_for_addresses(const Server& server);

/// Asks in the background whether the starts in Server::incarnations() still run. A name may lead
/// to a new server while the old one still grants locks to other clients.
void check_incarnations_async(Server& server) noexcept;

/// Whether an item is the marker of has_hostname_moved(). Its list is the address of the old
/// server.
bool is_moved_marker(const ServerMetadata& metadata);

}  // namespace memcachedlock::detail
