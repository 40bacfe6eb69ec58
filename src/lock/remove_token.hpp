// Removes the entry of a holder or waiter from a lock's record.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/clock.hpp"
#include "memcachedlock/release.hpp"
#include "server/server.hpp"
#include "waiting/lock_at.hpp"
#include "wire/record.hpp"

namespace memcachedlock::detail {

/// How long a waiter that was granted the lock may take to confirm it.
constexpr std::chrono::milliseconds grace{2'000};

/// Returns how long an item lives that has a queue. It must outlive the lease, so that a waiter can
/// remove the holder when its lease has run out.
std::chrono::milliseconds max_lifetime(std::chrono::milliseconds lease);

/// Returns the lifetime of a record that is rewritten without a new lease. The item's expiry stays.
Lifetime same_lifetime(const Record& record);

/// Returns the lifetime of a record in which the entry `token` is alone and begins a lease. The
/// item lives longer if others may share the lock, or have lately wanted it. Then they need not
/// extend its expiry.
Lifetime lease_lifetime(std::string_view token, const LockSpec& spec);

/// How often an operation is tried again because others change the record at the same time.
constexpr int max_tries = 64;
/// The same limit for acquires and releases, because others may be faster for a while.
constexpr int max_patient_tries = 1'000;

/// Whether the caller's record is probably up to date. If it is `stale`, the entry is removed by a
/// word at once, because a `cas` would fail.
enum class CasHint { fresh, stale };

struct Removal {
  Release outcome = Release::lost;
  bool others_wrote = false;  ///< others wrote to the record while the entry was there
};

/// Removes the entry `token` from the lock's record. If no other entry is left, deletes the item.
/// Otherwise the next in the queue holds the lock. `record` and `cas` are what the caller has last
/// seen; others may have written since.
///
/// The item may be gone after an unanswered request that may have deleted it. The outcome is then
/// `released` if the server has kept its memory since `since`, or since `cas` was learned.
Removal remove_token(Server& server, const Key& key, const std::string& token, Record& record,
                     Cas cas, CasHint hint = CasHint::fresh,
                     std::optional<Clock::time_point> since = std::nullopt);

/// Removes the entry of another process, if it still has this COUNT. True if the record exists and
/// does not have the entry any more.
bool take_out(Server& server, const Key& key, const std::string& token, std::uint64_t count);

/// remove_token() for a record that was just read. Returns nothing if the entry is not in it.
std::optional<Removal> remove_token(Server& server, const Key& key, const std::string& token,
                                    const Snapshot& snapshot);

/// Tidies up after an entry has left: deletes an item without entries, and rewrites a long record.
/// Others may do so first.
void tidy_record(Server& server, const Key& key, const Record& found, const Cas& cas);

/// Whether the entry was in the record. If it was and is not found, it is gone. An entry of an
/// unanswered acquire may still arrive, and would keep others out for a whole lease.
enum class WasStored {
  yes,
  maybe,
  leaving  ///< it was, and its removal was sent, which fails if others came first
};

/// remove_token() in the background, by the thread that renews leases at that server. It tries
/// until the lease of the entry is certainly over. Removals at one server share their reads.
///
/// At most 10 000 removals are pending at a time. Other entries expire by themselves, and so do all
/// if no thread can be made.
void remove_token_later(const LockAt& lock, const std::string& token,
                        WasStored arrival = WasStored::maybe) noexcept;
/// Sets memory aside for as many removals as a LockSet has keys, because locks are also given up
/// when no memory is left. Each acquire calls this first, and only the first call allocates. Throws
/// std::bad_alloc.
void set_memory_aside();
/// Whether remove_token_later() can do it: there is room for one more removal, and a thread.
bool can_remove_later(Server& server) noexcept;
/// Whether unlock() may leave the checks of `count` more removals to the background thread. It may
/// not in these cases:
/// - This client has released nothing there yet, in this process. It may have been made for one
///   lock, or the process for one job, and end before the check.
/// - So many removals are pending that renewals would have to wait for them.
/// - A background thread calls, for an observer. The check would call the observer again.
bool may_check_later(const Server& server, std::size_t count) noexcept;
/// remove_token() while the process ends, and the threads of the library are stopped. Tries once;
/// all calls together take 300 ms at most.
void remove_token_at_exit(const LockAt& lock, std::string_view token) noexcept;

}  // namespace memcachedlock::detail
