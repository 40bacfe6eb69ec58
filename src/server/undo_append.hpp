// Removes words that were appended to an item that is not a lock's.
#pragma once

#include <optional>
#include <string_view>

#include "connection.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// Removes `words` from the item that was found, if that is not a lock's record.
///
/// `append` has no condition. If another program, or another version of this library, has just
/// replaced the lock by its own item, our words land there. The item keeps its flags and its
/// expiry. If another client has written it meanwhile, it stays as it is. Without the meta commands
/// of memcached 1.6 the words stay.
void undo_append(const ServerAddress& server, const ClientOptions& options, std::string_view key,
                 const std::optional<Item>& found, std::string_view words);

}  // namespace memcachedlock::detail
