// Prevents a deadlock at process exit (THREADS.md, "Process exit").
//
// exit() does not unwind the stack, so the exiting thread may never release its locks. If they were
// renewed indefinitely, a static destructor that waits for one of their keys, or joins a thread
// that does, would hang and keep the key locked for all other processes.
#pragma once

#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Registers an exit handler that records the leases of the exiting thread. Idempotent.
void record_leases_at_exit() noexcept;

/// Stops renewing the exiting thread's lease on `wanted_lock` once a call has waited for it for a
/// second. Otherwise the lease is renewed, because a global lock may protect the work that
/// continues during the exit.
void let_lease_of_exiting_thread_expire(const LockSpec& wanted_lock,
                                        Clock::time_point waiting_since) noexcept;

}  // namespace memcachedlock::detail
