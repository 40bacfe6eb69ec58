// Finds out whether a thread waits for a lock that it holds itself, through another lock object.
//
// Such a wait only gets a warning, because another thread may release that object.
#pragma once

#include <memory>

#include "../lease/key_lease.hpp"

namespace memcachedlock::detail {

/// Remembers that the calling thread has acquired the lease.
void note_own_lease(const std::shared_ptr<KeyLease>& lease) noexcept;

/// Returns a lease of the calling thread that keeps it from this lock, or null.
[[nodiscard]] std::shared_ptr<KeyLease> own_lease_that_blocks(const LockSpec& wanted) noexcept;

}  // namespace memcachedlock::detail
