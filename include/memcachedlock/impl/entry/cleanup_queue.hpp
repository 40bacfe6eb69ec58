// Removes entries in the background: after a request without an answer, and after unlock().
//
// The check of an unlock() comes 1 to 9 ms later, but after renewals that are due. If it fails
// twice, the observer gets `unavailable`. exit() waits for the checks that are left, within
// `operation_timeout`. An entry is left to expire if its server refuses connections after the
// program has destroyed both lock and client.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "../server/server.hpp"
#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Whether the entry was in the record. If it was and is not found, it is gone. An entry of an
/// unanswered acquire may still arrive, and would keep others out for a whole lease.
enum class WasStored {
  yes,
  maybe,
  removal_sent  ///< its removal was sent, but may be lost, and has notified no waiter
};

/// remove_entry() in the background, by the thread that renews leases at that server. It tries
/// until the lease of the entry is certainly over. Removals at one server share their requests.
///
/// At most 10 000 removals are pending at a time. Other entries expire by themselves, and so do all
/// if no thread can be made.
void schedule_removal(const RoutedLock& lock, const std::string& acquisition_id,
                      WasStored arrival = WasStored::maybe) noexcept;
/// Sets memory aside for as many removals as a LockSet has keys, because locks are also given up
/// when no memory is left. Each acquire calls this first, and only the first call allocates. Throws
/// std::bad_alloc.
void reserve_cleanup_memory();
/// Whether schedule_removal() would succeed: there is room for one more removal, and a thread.
bool can_schedule_removal(Server& server) noexcept;
/// Whether unlock() may leave the checks of `count` more removals to the background thread. It may
/// not in these cases:
/// - This client has released nothing there yet, in this process. It may have been made for one
///   lock, or the process for one job, and end before the check.
/// - So many removals are pending that renewals would have to wait for them.
/// - A background thread calls, for an observer. The check would call the observer again.
bool may_defer_check(const Server& server, std::size_t count) noexcept;
/// remove_entry() while the process ends, and the threads of the library are stopped. Tries once;
/// all calls together take 300 ms at most.
void remove_entry_at_exit(const RoutedLock& lock, std::string_view acquisition_id) noexcept;

}  // namespace memcachedlock::detail
