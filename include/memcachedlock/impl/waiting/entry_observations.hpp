// Tracks how long this process has seen each entry of a lock's record unchanged, which is used to
// detect dead holders and waiters.
//
// The observations are shared by all acquires in the process, because a try_lock() reads the record
// only once. A delayed response to another thread may restart an entry's timer. That is safe,
// because it can only postpone the entry's removal.
#pragma once

#include <chrono>
#include <string>
#include <vector>

#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Returns how long a waiter that was granted the lock may take to confirm the grant. The lower
/// bound gives the waiters behind it enough time to show that they are alive.
[[nodiscard]] std::chrono::milliseconds confirmation_timeout(const Entry& entry);

/// Records the entries of `found`, which was read just before `now`. Returns, for each entry, the
/// time since which it has been seen with the same COUNT and in the same role (holder or waiter).
/// Waiters are tracked only while some holder has not confirmed its grant. Thread-safe.
[[nodiscard]] std::vector<Clock::time_point> observe_entries(const RoutedLock& lock,
                                                             const Record& found,
                                                             Clock::time_point now);

/// Returns true if observe_entries() has seen the same first holder for at least `time`, regardless
/// of renewals. Returns true only once per hold.
[[nodiscard]] bool take_long_hold_notice(const RoutedLock& lock, Clock::duration time);

/// Returns the start of the current period of contention, during which this process has polled the
/// record without a long gap.
[[nodiscard]] Clock::time_point contended_since(const RoutedLock& lock) noexcept;

/// Returns HOST:PID:THREAD of the most recently seen first holder, or an empty string if none is
/// known.
[[nodiscard]] std::string last_seen_holder(const RoutedLock& lock);

}  // namespace memcachedlock::detail
