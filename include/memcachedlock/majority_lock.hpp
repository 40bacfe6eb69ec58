// MajorityLock: a lock that survives the loss of a memcached server.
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

/// A lock that survives the loss of a server. It has one holder, or in shared mode any readers.
///
/// Three servers of the server list keep each key, and the lock is held as long as two of them keep
/// it for the same holder. One server may fail, hang or restart meanwhile. Use it for leaders,
/// scheduled jobs, and work that goes on while memcached is upgraded. For such long work, set
/// LockOptions::renew. With fewer than three servers in the list, a lock is lost with its server.
///
/// All users of a key must use a MajorityLock, or LockOptions::majority. If a plain Lock and a
/// MajorityLock use the same key at the same time, the later one throws SlotsDiffer. While the
/// key's first server is down or has just restarted, they may not notice each other. Acquiring a
/// free key takes about twice as long as with a Lock.
///
/// After a restart of a server, that server grants no lock for at least 30 s
/// (RestartGuard::strict). So the first lock after a start of all servers takes that long. To
/// restart all servers, wait for 45 s after each one, or for 1.5 times the longest lease if
/// that is more. From its first acquire on, the client polls the servers in the background, every
/// 5 s by default, to notice restarts.
///
/// The members are those of a LockSet with one key. The lock has a fencing token for each server:
/// give the whole lease() to fence(). For re-entry or several keys, use an RLock or a LockSet with
/// LockOptions::majority. The tokens are named `KEY`, `^1^KEY` and `^2^KEY`, so such a set must not
/// have both `a` and `^1^a`.
class MEMCACHEDLOCK_EXPORT MEMCACHEDLOCK_WARN_UNUSED MajorityLock : public LockSet {
 public:
  /// Makes a free lock. Makes no request.
  /// @throws InvalidKey if `key` is empty.
  /// @throws InvalidOption if an option is out of its range, or does not fit LockOptions::majority.
  [[nodiscard]] MajorityLock(const MemcachedClient& client, std::string_view key,
                             LockOptions options = {})
      : LockSet(client, std::vector{std::string(key)}, with_majority(std::move(options)),
                LockType::lock) {}
  /// Deleted, because a null pointer is no key.
  MajorityLock(const MemcachedClient&, std::nullptr_t, LockOptions = {}) = delete;
  /// Deleted, because two literals in braces are no key.
  MajorityLock(const MemcachedClient&, detail::TwoLiterals, LockOptions = {}) = delete;

 private:
  static LockOptions with_majority(LockOptions options) {
    options.majority = true;
    return options;
  }
};

}  // namespace memcachedlock
