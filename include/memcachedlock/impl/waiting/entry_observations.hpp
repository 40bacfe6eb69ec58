// Since when this process has seen the entries of a lock's record unchanged.
//
// All acquires share that knowledge, because a try_lock() reads the record only once. A late answer
// to another thread may make the count begin anew. That delays a removal, and never hastens one.
#pragma once

#include <chrono>
#include <string>
#include <vector>

#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Returns how long a waiter that is granted the lock may stay unconfirmed. That is never so short
/// that the waiters behind it could not show in this time that they live.
[[nodiscard]] std::chrono::milliseconds confirmation_timeout(const Entry& entry);

/// Takes note of a record that was read just before `now`. Returns for each entry since when it has
/// been seen with its COUNT, and as the holder or the waiter that it is now. The silence of waiters
/// counts only while a holder has not confirmed. Thread safe.
[[nodiscard]] std::vector<Clock::time_point> observe_entries(const RoutedLock& lock,
                                                             const Record& found,
                                                             Clock::time_point now);

/// Returns true once for each first holder that observe_entries() has seen for `time`, whether or
/// not it has renewed its lease.
[[nodiscard]] bool take_long_hold_notice(const RoutedLock& lock, Clock::duration time);

/// Returns since when acquires of this process have read the record without a long break.
[[nodiscard]] Clock::time_point contended_since(const RoutedLock& lock) noexcept;

/// Returns HOST:PID:THREAD of the first holder that was last seen; empty if none is known.
[[nodiscard]] std::string last_seen_holder(const RoutedLock& lock);

}  // namespace memcachedlock::detail
