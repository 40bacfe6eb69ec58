// Lists the keys on a server. The code speaks the text protocol itself, because libmemcached's
// command for this misses recent items.
#pragma once

#include <chrono>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// Returns the names of the items that begin with `prefix`. `options` limit each wait, and `limit`
/// the whole call. Throws Unavailable, ServerError.
std::vector<std::string> list_items(const ServerAddress& server, const ClientOptions& options,
                                    std::string_view prefix, std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
