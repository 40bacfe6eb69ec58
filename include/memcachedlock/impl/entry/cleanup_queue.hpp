// Removes entries (holders and waiters) from their locks in the background. This is needed when a
// request got no response and may have left an entry behind, and to verify that a release by
// unlock() took effect.
//
// unlock() usually sends its removal without waiting for the response, so a background thread
// checks 1 to 9 ms later that the entry is gone. Lease renewals that are due run before these
// checks. If the check fails twice, the observer gets an `unavailable` event. exit() waits up to
// `operation_timeout` for the pending checks. An entry is left to expire if its server refuses
// connections after the application has destroyed both the lock and the client.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "../server/server.hpp"
#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Whether the entry to remove is known to have been stored in memcached. If it was, the cleanup is
/// done as soon as a read does not show the entry. If not, the write that adds the entry may still
/// be in flight, so the cleanup keeps checking. An entry that arrived after the last check would
/// block other clients for a whole lease.
enum class WasStored {
  yes,
  maybe,
  /// The entry was stored, and unlock() sent its removal without waiting for the response. The
  /// cleanup must check that the removal arrived, and notify the next waiter.
  removal_sent
};

/// Runs remove_entry() in the background, on the renewal thread of the lock's server, and retries
/// until the entry is removed or its lease has certainly expired. Removals at one server are
/// batched. A holder passes its lease's expiry as `held_until`, because the lease may have been
/// lengthened beyond the `timeout` of `lock`.
///
/// At most 10,000 removals can be pending. An entry is left to expire if that limit is reached or
/// no thread can be started.
void schedule_removal(const RoutedLock& lock, const std::string& acquisition_id,
                      WasStored was_stored = WasStored::maybe,
                      Clock::time_point held_until = {}) noexcept;
/// Preallocates enough memory to schedule the removal of every key of the largest LockSet, because
/// locks must be releasable when the process is out of memory. Every acquire calls this first, but
/// only the first call allocates. Throws std::bad_alloc.
void reserve_cleanup_memory();
/// Whether schedule_removal() would succeed, which needs room for one more pending removal and a
/// running background thread. Starts that thread if necessary.
bool can_schedule_removal(Server& server) noexcept;
/// Whether so many removals are pending that those of doubtful use should be left out.
bool has_removal_backlog() noexcept;
/// Whether unlock() may release `count` locks without waiting for the responses, and let a
/// background thread verify the releases later. Returns false in these cases:
/// - This is the client's first release at `server` in this process. The client or the process may
///   exist for a single lock, and be gone before the check runs.
/// - So many removals are pending that they would delay renewals.
/// - The caller is an observer callback on a background thread, and a failed check could invoke
///   that observer again.
bool may_defer_release_check(const Server& server, std::size_t count) noexcept;
/// Runs remove_entry() in the calling thread during process exit, when the library's threads have
/// stopped. Does not retry, and all calls share a time budget of 300 ms.
void remove_entry_at_exit(const RoutedLock& lock, std::string_view acquisition_id) noexcept;

}  // namespace memcachedlock::detail
