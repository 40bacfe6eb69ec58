// FirstLease, with which a ZLock asks for a lease that starts short and then grows.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>

namespace memcachedlock::detail {

/// The initial lease of an acquire. If it is shorter than LockOptions::timeout, a background thread
/// extends it while the lock is held (PROTOCOL.md, "Rules of growing leases").
struct FirstLease {
  std::chrono::milliseconds length = std::chrono::milliseconds::max();
  /// Whether the short lease is only an internal optimization. The application did not ask for it
  /// and no code relies on it, so it must never be exposed to the application.
  bool is_provisional = false;
};

}  // namespace memcachedlock::detail
