// MajorityLock: a highly available lock that tolerates the failure of one memcached server.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/lock_set.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock {

/// A highly available distributed lock that is held on a quorum of two out of three servers.
/// @code
/// const memcachedlock::MemcachedClient client("locks1,locks2,locks3");
/// memcachedlock::MajorityLock lock(client, "schema/migration");
/// const std::lock_guard guard(lock);  // needs a quorum of two servers
/// @endcode
/// Each key maps to three servers in the server list, and the lock stays held while any one of them
/// is down, slow, hung or restarting. Use it for leader election, scheduled jobs, and work that
/// must continue during a memcached upgrade. An uncontended acquisition takes about twice as long
/// as with a Lock. See `examples/guide/high-availability.md`.
///
/// All servers must be reachable when a server list is first used, and when a lease is requested
/// that is longer than any before.
///
/// All users of a key must use MajorityLock or LockOptions::majority. If a plain Lock and a
/// MajorityLock use the same key concurrently, the later one throws SlotsDiffer. The mismatch can
/// go undetected while the key's first server is down or slow, or has just stalled or restarted.
/// If the locks then overlap, a majority lock with LockOptions::renew reports a loss about a second
/// after it can reach that server, so shorter holds go unnoticed.
///
/// Majority locks always use RestartGuard::strict, so a new or restarted server grants no lock for
/// ClientOptions::restart_window or the lease duration, whichever is longer. The first acquisition
/// on new servers takes that long, even if they have been running idle for longer. In a rolling
/// restart, two servers must never be in their restart guards at once. To detect restarts, the
/// client polls the servers in the background (every 5 s by default) from its first acquisition on.
///
/// The interface and thread safety are the same as for a LockSet with one key, including shared
/// (read) locking. Each server issues its own fencing token, so pass the whole lease() to fence().
/// For a reentrant or multi-key majority lock, use RLock or LockSet with LockOptions::majority. The
/// tokens of a key are named `KEY`, `^1^KEY` and `^2^KEY`, so a LockSet with LockOptions::majority
/// must not contain both `a` and `^1^a`, whose token names would collide.
///
/// The failure of one server can still affect the lock:
/// - With fewer than three servers, or during a server list change, one server may store two of the
///   key's three replicas. The lock works, but that server's failure can cause lock loss.
/// - Without LockOptions::renew, only two servers hold the lock until the first extend(). If one of
///   them fails, extend() throws Unavailable unless it gets the third within one network timeout.
/// - If the holder cannot reach a server to release the lock there, the key can stay blocked for
///   one lease. A holder on all three servers also waits for a slow one in extend() and in its
///   release.
/// - Clients that avoid different servers are not served in FIFO order. If a second server then
///   fails, simultaneous try_lock() calls can all fail.
///
/// A caller that is already waiting for a holder throws Unavailable only if the same two servers
/// fail in two consecutive attempts, or when its wait times out.
///
/// Clients avoid a server once it is more than twice as slow as the others plus 10 ms. If the
/// servers are split between regions, clients in the region with one server can therefore get only
/// a small share of a hot key's grants.
class MEMCACHEDLOCK_EXPORT MEMCACHEDLOCK_WARN_UNUSED MajorityLock : public LockSet {
 public:
  /// Constructs an unlocked lock without contacting memcached.
  /// @throws InvalidKey if `key` is empty.
  /// @throws InvalidOption if an option is out of range or incompatible with LockOptions::majority.
  [[nodiscard]] MajorityLock(const MemcachedClient& client, std::string_view key,
                             LockOptions options = {})
      : LockSet(client, std::vector{std::string(key)}, with_majority(std::move(options)),
                LockType::lock) {}
  /// Deleted, because a null pointer is not a key.
  MajorityLock(const MemcachedClient&, std::nullptr_t, LockOptions = {}) = delete;
  /// Deleted, because C++ would treat `{"a", "b"}` as the start and end of one string.
  MajorityLock(const MemcachedClient&, detail::TwoLiterals, LockOptions = {}) = delete;

 private:
  static LockOptions with_majority(LockOptions options) {
    options.majority = true;
    return options;
  }
};

}  // namespace memcachedlock
