// Tracks which leases a thread holds while it waits, either on the same lock (through another lock
// object) or on other locks.
//
// Such a wait causes a warning rather than an error, because another thread may still release those
// lock objects.
#pragma once

#include <memory>
#include <vector>

#include "../lease/key_lease.hpp"

namespace memcachedlock::detail {

/// Remembers that the calling thread has acquired the lease.
void note_own_lease(const std::shared_ptr<KeyLease>& lease) noexcept;

/// Returns a lease of the calling thread that may block it from acquiring `wanted`, or null. A read
/// lease counts, because it blocks a second read once a writer has queued between them. Semaphore
/// slots do not count against each other, because one thread often acquires slots on behalf of
/// others.
[[nodiscard]] std::shared_ptr<KeyLease> find_blocking_own_lease(const LockSpec& wanted) noexcept;

/// Returns the calling thread's most recently acquired lease that is still held and belongs to a
/// lock other than `wanted`, or null.
[[nodiscard]] std::shared_ptr<KeyLease> latest_other_own_lease(const LockSpec& wanted) noexcept;

/// Returns the leases that the calling thread has acquired, and that are still held.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> leases_acquired_by_thread();
/// Like leases_acquired_by_thread(), but omits leases whose lock object has been moved, because
/// another thread may own them now.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> own_leases();
/// Returns the subset of own_leases() that is provisional and still growing.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> own_provisional_leases();

/// Records the wait for `wanted` as the likely cause in case the thread loses another lease.
/// Applies to leases without automatic renewal for which `waited` is at least half of their length.
void attribute_loss_to_wait(const LockSpec& wanted, Clock::duration waited) noexcept;

/// Returns a message that explains why the thread is waiting for itself and how to fix that.
[[nodiscard]] const char* self_wait_advice(const KeyLease& own_lease,
                                           const LockSpec& wanted) noexcept;

}  // namespace memcachedlock::detail
