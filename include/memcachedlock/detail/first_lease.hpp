// FirstLease, with which a ZLock asks for a lease that starts short and then grows.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>

namespace memcachedlock::detail {

/// The initial lease of an acquire. If it is shorter than LockOptions::timeout, a background thread
/// extends it while the lock is held (PROTOCOL.md, "Rules of growing leases").
struct FirstLease {
  std::chrono::milliseconds length = std::chrono::milliseconds::max();
  /// Whether the application cannot see the lease, so that the library may start it short as an
  /// optimization. The application expects a lease of the full `timeout` in that case.
  bool is_unexposed = false;
};

}  // namespace memcachedlock::detail
