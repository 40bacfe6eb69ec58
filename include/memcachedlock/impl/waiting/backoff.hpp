// How long a waiter pauses between two polls of a lock.
#pragma once

#include <chrono>
#include <cstddef>
#include <optional>
#include <string>

#include "../platform/clock.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

struct Contention {
  std::string holder;  ///< unchanged as long as the holder and its lease are
  HoldStatistics hold;
  std::chrono::nanoseconds round_trip{0};  ///< of the request that has read this
  /// How many waiters precede ours in the record's queue; nothing if we have no entry there.
  std::optional<std::size_t> queue_position;
  bool local = false;       ///< held by this process, which wakes its waiters
  bool notifiable = false;  ///< we will be notified when we hold the lock
  /// When the record must be read again at the latest, because an entry ahead may expire.
  Clock::time_point poll_by = Clock::time_point::max();
};

/// The pauses of one waiter between two polls. They follow from how long the lock is usually held.
///
/// - A waiter that can be notified polls only in case the notification is lost: after four times
///   its expected wait, and then less and less often.
/// - Without notifications, the first waiter polls eight times in a usual hold. The others pause
///   for half a hold for each waiter ahead of them.
/// - If the holder is overdue, all pauses grow, up to the limits below. Without notifications,
///   LockOptions::interval also limits those of the first waiter.
class Backoff {
 public:
  explicit Backoff(const LockOptions& options) : longest_(options.interval) {}
  /// The pause after a poll that has shown `contention`.
  Clock::duration after(const Contention& contention, Clock::time_point now);

  /// Longest pauses of the first waiter in the queue, and of those behind it. They must see in time
  /// that they hold the lock, or that entries before them have expired.
  static constexpr std::chrono::milliseconds max_pause_of_next{250};
  static constexpr std::chrono::milliseconds max_pause_in_queue{500};

 private:
  using Time = Clock::time_point;
  Clock::duration usual_pause(const Contention& contention, Time now);
  Clock::duration while_notifiable(const Contention& contention);
  Clock::duration while_queued(const Contention& contention, Time now);
  Clock::duration outside(const Contention& contention);

  const Clock::duration longest_;
  std::string last_holder_;
  Clock::duration step_{0};

  Time holder_seen_at_{};  // when `last_holder_` was first seen
  std::optional<std::size_t> last_position_;
};

}  // namespace memcachedlock::detail
