// A holder's entry in the lock's record at one server, from when the lock is granted.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <optional>
#include <span>
#include <string>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "../spec/lock_spec.hpp"
#include "../waiting/handoff.hpp"
#include "../wire/record.hpp"
#include "home_servers.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// Returns how long before its end a lease is given up as lost. In this time the holder can stop
/// its work before another may get the lock.
[[nodiscard]] constexpr std::chrono::milliseconds loss_margin(std::chrono::milliseconds lease) {
  return std::min(lease / 8, std::chrono::milliseconds(500));
}

/// A lock that was granted to an acquire at one server. `acquisition_id` names its entry in
/// `record`.
struct Granted {
  RoutedLock lock;
  std::string acquisition_id;
  Record record;
  Cas cas;
  HomeServer home;
  std::uint64_t incarnation = 0;    ///< ClockReading::incarnation() of the server
  std::uint64_t fencing_epoch = 0;  ///< the first part of the fencing token
  Clock::time_point started{};  ///< when the lease began: for a notified waiter, at its last poll
  std::chrono::milliseconds lease{0};  ///< `confirmation_grace` at most, until it is `confirmed`
  bool confirmed = true;
  Cohort cohort = {};
  bool is_sufficient = true;    ///< the lock need not be held at another server
  unsigned unacked_writes = 0;  ///< as in HeldEntry

  /// Returns the fencing token that all members of a named owner use; {0, 0} if they have none yet.
  [[nodiscard]] FencingToken agreed_token() const;
  [[nodiscard]] Clock::time_point end() const noexcept { return started + lease; }
  /// Whether so little is left of the lease that a holder would give it up at once.
  [[nodiscard]] bool is_nearly_expired() const;
  /// Releases a lock that is not used after all. If the server does not answer, a background thread
  /// does it.
  void remove_now() noexcept;
  void remove_async() const noexcept;
};

/// No waiter removes the entry before `until`.
///
/// Any thread may use the constants and the atomics. What `mutex` guards is used by one request at
/// a time.
struct HeldEntry {
  explicit HeldEntry(Granted&& granted);

  /// Whether a lease that began hidden has outlasted `until` (spec/renewal_policy.hpp).
  [[nodiscard]] bool has_lapsed() const {
    return lock->first_lease.is_provisional && Clock::now() >= until.load();
  }
  /// Whether the record has no other entry.
  [[nodiscard]] bool is_alone() const MCL_REQUIRES(mutex);
  /// Whether a waiter has notified us.
  [[nodiscard]] bool has_waiter() MCL_REQUIRES(mutex);
  /// Removes the entry, which passes the lock to the next in the queue. Throws Unavailable,
  /// ServerError.
  Release release() MCL_REQUIRES(mutex);
  /// Whether the entry is alone as far as we know, so that send_release() may remove it.
  [[nodiscard]] bool may_send_release() MCL_REQUIRES(mutex);
  /// release() without waiting for the answer. Returns false if others may want the lock, or if the
  /// removal can't be sent. The background thread soon checks whether the entry is gone. While all
  /// connections are in use, it waits for one shared round trip, and may throw as release() does.
  ///
  /// unlock() also waits for its answer over the binary protocol, in a move, and with `at_least`.
  /// It does so after a hold of 5 ms too, if waiters can't notify this process or the lock has
  /// several holders.
  [[nodiscard]] bool send_release() MCL_REQUIRES(mutex);
  /// Removes the entry; in the background if the server does not answer.
  void remove_now() noexcept;
  /// Removes the entry in the background, because it is not needed any more. A second call does
  /// nothing.
  void remove_async() noexcept;
  /// Records the length of this hold in KeyStats, by which waiters estimate the next one.
  void note_hold() const;

  FencingToken fence;  ///< constant once other threads know the entry
  const RoutedLock lock;
  const std::string acquisition_id;
  const HomeServer home;
  const Clock::time_point since = Clock::now();
  const Clock::time_point began;  ///< when the acquiring request was sent, if there was one
  std::atomic<bool> is_needed{true};
  /// Whether the entry is written again after a restart. An inner level may switch that on.
  std::atomic<bool> may_reclaim;
  /// The entry was sent to a server that had lost it, and does not count there yet.
  std::atomic<bool> is_reclaiming{false};
  std::atomic<std::chrono::milliseconds> lease;
  std::atomic<Clock::time_point> until;

  mutable Mutex mutex{Mutex::entry};
  Record record MCL_GUARDED_BY(mutex);
  Cas cas MCL_GUARDED_BY(mutex);
  /// How many writes of this entry were never answered. They may raise its COUNT at any time.
  unsigned unacked_writes MCL_GUARDED_BY(mutex);
  bool confirmed MCL_GUARDED_BY(mutex);
  CacheGeneration cache_generation MCL_GUARDED_BY(mutex);  ///< in which the entry was last seen
  /// The start of the server from which the entry has come back, until its next renewal; else 0.
  std::uint64_t previous_incarnation MCL_GUARDED_BY(mutex) = 0;
  bool was_sent_again MCL_GUARDED_BY(mutex) = false;  ///< after a loss of the server's memory
  bool expects_waiter MCL_GUARDED_BY(mutex) = false;  ///< a waiter has notified us

 private:
  /// Whether the hold is so short that a waiter's notification may still be on its way.
  [[nodiscard]] bool is_short_hold() const;
  [[nodiscard]] bool can_detect_waiters() const MCL_REQUIRES(mutex);
};

/// Locks the mutexes of several entries, for a request that they share. All threads pass the
/// entries in the order of their keys, so they can't deadlock. The analysis can't name the mutexes
/// of a list. The destructor unlocks the same list, and users call Mutex::assert_held().
class LockedEntries {
 public:
  explicit LockedEntries(std::span<HeldEntry* const> entries) MCL_NO_ANALYSIS : entries_(entries) {
    for (HeldEntry* entry : entries_) entry->mutex.lock();
  }
  ~LockedEntries() MCL_NO_ANALYSIS {
    for (HeldEntry* entry : entries_) entry->mutex.unlock();
  }
  LockedEntries(const LockedEntries&) = delete;
  LockedEntries& operator=(const LockedEntries&) = delete;

 private:
  const std::span<HeldEntry* const> entries_;
};

/// Removes up to Server::max_locks entries at one server in two round trips, and sets their
/// outcomes. An entry gets no outcome if other clients have joined its record, or if the server has
/// lost its memory. It still needs release() then. Throws Unavailable, ServerError.
void release_together(std::span<HeldEntry* const> entries,
                      std::span<std::optional<Release>> outcomes);

}  // namespace memcachedlock::detail
