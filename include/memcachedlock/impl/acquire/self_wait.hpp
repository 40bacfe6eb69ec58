// Finds out what a thread holds while it waits: the same lock through another object, or other
// locks.
//
// Such a wait only gets a warning, because another thread may release these objects.
#pragma once

#include <memory>
#include <vector>

#include "../lease/key_lease.hpp"

namespace memcachedlock::detail {

/// Remembers that the calling thread has acquired the lease.
void note_own_lease(const std::shared_ptr<KeyLease>& lease) noexcept;

/// Returns a lease of the calling thread that keeps it from this lock, or null. A reader keeps
/// itself out once a writer has joined the queue. Slots don't count against each other, because one
/// thread often acquires them for others.
[[nodiscard]] std::shared_ptr<KeyLease> find_blocking_own_lease(const LockSpec& wanted) noexcept;

/// Returns the lease of another lock that the calling thread has acquired last, or null if none is
/// held.
[[nodiscard]] std::shared_ptr<KeyLease> latest_other_own_lease(const LockSpec& wanted) noexcept;

/// Returns the leases that the calling thread has acquired, and that are still held.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> leases_acquired_by_thread();
/// Returns those of them that it has not passed on to other code.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> own_leases();
/// Returns those of them that are hidden and still growing.
[[nodiscard]] std::vector<std::shared_ptr<KeyLease>> own_provisional_leases();

/// Names the wait for `wanted` as the cause, should a lease be lost of which it has used up half.
void attribute_loss_to_wait(const LockSpec& wanted, Clock::duration waited) noexcept;

/// Returns the cause of the wait, and what to do.
[[nodiscard]] const char* self_wait_advice(const KeyLease& own, const LockSpec& wanted) noexcept;

}  // namespace memcachedlock::detail
