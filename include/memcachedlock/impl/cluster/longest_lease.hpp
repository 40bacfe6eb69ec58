// The longest lease in use, which all servers of the lists know.
#pragma once

#include <chrono>

#include "../server/server.hpp"
#include "current_lists.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Raises ServerItem::max_lease to `lease` at all servers of the lists. Any of them may be its
/// source later, when another server's item is made anew or the list is moved. The server `here`
/// comes last, so its item shows that all servers know the lease.
///
/// Throws Unavailable if `here` does not answer and, if `must`, if another one does not.
void raise_longest_lease(CurrentLists& lists, Server& here, const Key& key,
                         std::chrono::milliseconds lease, bool must);

}  // namespace memcachedlock::detail
