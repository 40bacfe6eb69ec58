// FirstLease: how a ZLock tells the library that its lease begins short.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>

namespace memcachedlock::detail {

/// The lease that an acquire writes. If it is shorter than LockOptions::timeout, it grows in the
/// background (PROTOCOL.md, "Rules of growing leases").
struct FirstLease {
  std::chrono::milliseconds length = std::chrono::milliseconds::max();
  /// No code relies on the lease. The program has not asked for a short one, so it must never get
  /// to see one.
  bool is_provisional = false;
};

}  // namespace memcachedlock::detail
