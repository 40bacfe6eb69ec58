// Tracks the leases that each thread holds, in order to detect a thread that waits for a lock which
// it already holds through another lock object (a self-wait), or that waits while holding other
// locks.
//
// Such a wait causes only a warning at first, because another thread may still release the locks
// that the waiting thread acquired. DeadlockWatch ends it later.
#pragma once

#include <memory>
#include <vector>

#include "../lease/key_lease.hpp"

namespace memcachedlock::detail {

/// Remembers that the calling thread has acquired the lease.
void register_thread_lease(const std::shared_ptr<KeyLease>& lease) noexcept;

/// Returns a lease of the calling thread that may block it from acquiring `wanted_lock`, or null. A
/// read lock can block a second read lock, because a writer may have queued between the two. A
/// semaphore slot is not considered to block another slot, because one thread often acquires slots
/// on behalf of other threads.
[[nodiscard]] std::shared_ptr<KeyLease> find_blocking_own_lease(
    const LockSpec& wanted_lock) noexcept;

/// Returns the calling thread's most recently acquired lease that is still held and belongs to a
/// lock other than `wanted_lock`, or null.
[[nodiscard]] std::shared_ptr<KeyLease> newest_own_lease_on_other_lock(
    const LockSpec& wanted_lock) noexcept;

/// Returns the leases that the calling thread has acquired, and that are still held.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> leases_acquired_by_thread();
/// Like leases_acquired_by_thread(), but omits leases whose lock object has been moved, because
/// another thread may own them now.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> own_leases();
/// Returns the calling thread's provisional leases that have not yet been switched to their full
/// duration.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> own_provisional_leases();

/// Records this wait as the likely cause in case the thread loses one of its other leases, so that
/// the error message can explain the loss. Applies to each lease that is not renewed automatically,
/// once `waited` has reached half of that lease's duration or the lease has expired during the
/// wait.
void record_wait_as_loss_cause(const LockSpec& wanted_lock, Clock::duration waited) noexcept;

/// Returns a message that explains why the thread is waiting for itself and how to fix that.
[[nodiscard]] const char* self_wait_advice(const KeyLease& own_lease,
                                           const LockSpec& wanted_lock) noexcept;

}  // namespace memcachedlock::detail
