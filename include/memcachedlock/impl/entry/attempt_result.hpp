// The possible results of one attempt to acquire a lock at one server.
#pragma once

#include <cstdint>
#include <variant>

#include "../waiting/backoff.hpp"
#include "granted.hpp"

namespace memcachedlock::detail {

/// Another client holds the lock. `contention` is empty if the lock was granted to us but was
/// already lost when the response arrived.
struct Contended {
  Contention contention;
};

/// The server was restarted or flushed, so no lock is granted before `until`. The delay protects
/// clients that held a lock before the restart.
struct BlockedByGuard {
  Clock::time_point until;
  /// Whether this is the restart pause, the short period in which only earlier holders may lock.
  bool is_restart_pause = false;
};

/// The lock's item has accumulated many log operations. The caller must pause until `until`, so
/// that another client can compact the item without a conflicting write.
/// A process that has just left a full queue pauses in the same way.
struct JoinDelay {
  Clock::time_point until;
};

/// The server list is changing. The lock is now held at this server, but the old and the new list
/// assign the key to different servers, so it must be acquired at `other` too.
struct NeedsSecondServer {
  Granted first;
  Server* other = nullptr;
  /// The minimum fencing epoch at `other`, which keeps the key's fencing tokens increasing.
  std::uint64_t floor = 0;
  /// Whether the new list is already in effect, so that only the lock at `other` is needed.
  bool is_first_server_obsolete = false;
};

/// The key must be locked at the server `where` first. If `where` is null, the caller must look
/// up the key's server again in the client's current server list.
struct NeedsOtherServerFirst {
  Server* where = nullptr;
};

/// During a server list change, the key's old and new server turned out to be two names for the
/// same memcached instance. The lock is already held there, so there is nothing more to acquire.
struct SameServer {};

using AttemptResult = std::variant<Granted, Contended, BlockedByGuard, JoinDelay, NeedsSecondServer,
                                   NeedsOtherServerFirst, SameServer>;

}  // namespace memcachedlock::detail
