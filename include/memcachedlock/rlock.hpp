// RLock: a lock that its owner may enter again.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>
#include <string_view>
#include <utility>

#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/lock.hpp"

namespace memcachedlock {

/// A lock that its owner may acquire again while holding it.
///
/// Use it for functions that call each other under one lock. The owner is the calling thread, or
/// LockOptions::owner. It may use this object or another one with the same key. The lock is free
/// after as many releases as acquires.
///
/// Entering again in the same process makes no request, and does not shorten the lease. If an inner
/// level has LockOptions::renew, the lease is renewed from then on. If the lease is lost, each
/// release() returns Release::lost, and entering again throws LeaseLost. An owner that holds the
/// lock shared can't make it exclusive: see WouldDeadlock.
///
/// If the outer level is a ZLock with OnUnavailable::proceed or a `first_lease`, and less than
/// `timeout` is left of its lease, entering first extends that lease by a request.
///
/// With OwnerId::named(), several processes can hold the lock together. It is free when the last of
/// them has released it.
class MEMCACHEDLOCK_EXPORT MEMCACHEDLOCK_WARN_UNUSED RLock : public BasicLock {
 public:
  /// Makes a free lock. Makes no request.
  /// @throws InvalidKey if `key` is empty.
  /// @throws InvalidOption if an option is out of its range.
  [[nodiscard]] RLock(const MemcachedClient& client, std::string_view key, LockOptions options = {})
      : BasicLock(client, key, std::move(options), LockType::rlock) {}
  /// Deleted, because a null pointer is no key.
  RLock(const MemcachedClient&, std::nullptr_t, LockOptions = {}) = delete;
  /// Deleted, because two literals in braces are no key.
  RLock(const MemcachedClient&, detail::TwoLiterals, LockOptions = {}) = delete;
};

}  // namespace memcachedlock
