// Detects dead holders and waiters by tracking how long this process has seen them unchanged. A
// lock's value in memcached (its record) has one entry per holder and waiter, and a live client
// keeps updating its entry.
//
// The observations are shared by all acquires in the process, because a single try_lock() reads the
// record only once and so could never see that an entry has stopped changing. A delayed response to
// another thread may restart an entry's timer. That is safe, because it can only postpone the
// entry's removal.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <vector>

#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Records the holders and waiters in `record`, which was read just before `now`. Returns, for each
/// of them, the time since which it has been seen with the same update counter (Entry::count) and
/// in the same role (holder or waiter). Waiters are tracked only while some holder has not yet
/// confirmed that it got the lock. Thread-safe.
[[nodiscard]] std::vector<Clock::time_point> observe_entries(const RoutedLock& lock,
                                                             const Record& record,
                                                             Clock::time_point now);

/// Returns true if the lock's first holder has been the same for at least `time`, according to
/// observe_entries(). Returns true only once per holder, so that the caller warns only once.
[[nodiscard]] bool should_warn_of_long_hold(const RoutedLock& lock, Clock::duration time);

constexpr std::chrono::seconds min_slow_hold{3};

/// A holder whose lease is still running.
struct LiveHolder {
  std::string label;  ///< HOST:PID:THREAD, or empty if there is no such holder
  std::chrono::milliseconds lease{0};
  bool is_in_this_process = false;
};

/// Returns a holder if the caller has `waited` for that holder's lease duration (at least
/// `min_slow_hold`), and nobody was granted the lock in that time. Prefers a holder in this
/// process, and otherwise the oldest. Each hold is reported once. Reservations and expired leases
/// do not count.
[[nodiscard]] std::optional<LiveHolder> take_slow_holder(const RoutedLock& lock,
                                                         Clock::duration waited);

/// Returns when the current period of contention began, which is estimated as the time since which
/// this process has polled the lock without a long gap.
[[nodiscard]] Clock::time_point contended_since(const RoutedLock& lock) noexcept;

/// Returns HOST:PID:THREAD of the most recently seen first holder, or an empty string if none is
/// known.
[[nodiscard]] std::string last_seen_holder(const RoutedLock& lock);

}  // namespace memcachedlock::detail
