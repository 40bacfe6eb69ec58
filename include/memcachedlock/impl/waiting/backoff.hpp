// How long a waiter pauses between two polls of a lock.
#pragma once

#include <chrono>
#include <cstddef>
#include <optional>
#include <string>

#include "../platform/clock.hpp"
#include "../rules/waiter_timing.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// What a failed attempt has learned about a contended lock, as input for the backoff.
struct Contention {
  std::string holder;  ///< Identifies the holder. Changes when the holder or its lease changes.
  HoldStatistics hold;
  std::chrono::nanoseconds round_trip{0};  ///< Round-trip time of the request that read the record.
  /// The number of waiters ahead of us in the queue in memcached, or nullopt if we are not queued.
  std::optional<std::size_t> queue_position;
  bool is_queue_full = false;
  /// Whether the holder is in this process, in which case its release wakes the waiter.
  bool is_holder_local = false;
  /// Whether the waiter will be notified when it is granted the lock.
  bool can_be_notified = false;
  /// The time at which an entry ahead of this waiter may expire. The waiter must poll by then,
  /// because nobody sends a notification for an expiry.
  Clock::time_point latest_poll_time = Clock::time_point::max();
};

/// Computes one waiter's backoff between polls from the lock's typical hold time.
///
/// - A waiter that can be notified polls only as a fallback for a lost notification. It first polls
///   after four times its expected wait, and then backs off exponentially.
/// - Without notifications, the first waiter polls eight times per typical hold. The others pause
///   for half a hold per waiter ahead of them.
/// - If the holder takes longer than usual, all pauses grow, up to `max_pause_in_queue`.
///   Without notifications, LockOptions::interval also caps the first waiter's pauses.
class Backoff {
 public:
  explicit Backoff(const LockOptions& options) : max_poll_interval_(options.interval) {}
  /// Returns how long to pause after a poll that observed `contention`.
  Clock::duration after(const Contention& contention, Clock::time_point now);

 private:
  using Time = Clock::time_point;
  Clock::duration base_pause(const Contention& contention, Time now);
  Clock::duration pause_with_notifications(const Contention& contention);
  Clock::duration pause_while_queued(const Contention& contention, Time now);
  Clock::duration pause_while_not_queued(const Contention& contention);

  const Clock::duration max_poll_interval_;
  std::string last_holder_;
  Clock::duration current_pause_{0};

  Time holder_first_seen_at_{};  // When `last_holder_` was first seen.
  std::optional<std::size_t> last_queue_position_;
};

}  // namespace memcachedlock::detail
