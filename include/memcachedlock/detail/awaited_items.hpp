// Lets `top` read the waits that holders have published for deadlock detection.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <map>
#include <span>
#include <string>

namespace memcachedlock {
class MemcachedClient;
struct LockStatus;
struct ServerAddress;
}  // namespace memcachedlock

namespace memcachedlock::detail {

/// The LockStatus::item for which a holder is waiting, by the holder's acquisition ID.
using AwaitedItems = std::map<std::string, std::string>;

/// `locks` are those of the server at `address`. Throws Unavailable, ServerError.
[[nodiscard]] MEMCACHEDLOCK_EXPORT AwaitedItems read_awaited_items(
    const MemcachedClient& client, const ServerAddress& address, std::span<const LockStatus> locks);

}  // namespace memcachedlock::detail
