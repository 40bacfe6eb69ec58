// Acquires a MajorityLock, whose key is locked at several servers.
#pragma once

#include <memory>

#include "acquire/thread_driver.hpp"
#include "majority/majority_lease.hpp"

namespace memcachedlock::detail {

/// The result of an acquire.
struct MajorityOrBusy {
  std::shared_ptr<MajorityLease> majority;  ///< null if the time has ended
  LockAt busy;  ///< for TimedOut: the last copy that had another holder or a restart guard
};

/// Locks a key at most of its servers. Throws as BasicLock::lock(), and Unavailable if no majority
/// of the servers answers.
///
/// All clients ask the servers in the same order, and while they wait for one they hold only
/// earlier ones. So they can't deadlock. They give those back if the wait lasts. Servers are
/// skipped if they do not answer, or grant no locks yet after a restart.
MajorityOrBusy acquire_majority(const SharedSpec& whole, ThreadWait& wait);

}  // namespace memcachedlock::detail
