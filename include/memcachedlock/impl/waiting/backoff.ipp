#include "backoff.hpp"

#include <algorithm>
#include <cassert>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::microseconds;

// The lower bound for the assumed hold time, which is about one round trip on a fast network.
constexpr microseconds min_assumed_hold_time{50};

}  // namespace

Clock::duration Backoff::after(const Contention& contention, Time now) {
  const Time due = now + base_pause(contention, now);
  return std::clamp(contention.latest_poll_time, now, due) - now;
}

Clock::duration Backoff::base_pause(const Contention& contention, Time now) {
  if (contention.holder != last_holder_) holder_first_seen_at_ = now;
  if (contention.queue_position && contention.can_be_notified)
    return pause_with_notifications(contention);
  if (contention.queue_position && !contention.is_holder_local)
    return pause_while_queued(contention, now);
  last_queue_position_.reset();
  if (contention.is_holder_local)
    return max_poll_interval_;  // A holder in this process wakes the waiter on release.
  return pause_while_not_queued(contention);
}

/// A waiter that can be notified polls only in case the notification is lost. It first polls long
/// after it expected to get the lock, and then doubles the pause for as long as the holder and its
/// own queue position stay the same.
Clock::duration Backoff::pause_with_notifications(const Contention& contention) {
  assert(contention.queue_position);
  constexpr int expected_wait_multiplier = 4;
  constexpr std::chrono::milliseconds min_pause{5};
  const std::size_t position = *contention.queue_position;
  const Clock::duration time_per_holder =
      std::max<Clock::duration>(contention.hold.typical, min_assumed_hold_time) +
      2 * contention.round_trip;
  const Clock::duration max_pause = position == 0 ? max_pause_of_first_waiter : max_pause_in_queue;
  const bool is_queue_unchanged =
      contention.holder == last_holder_ && last_queue_position_ == position;
  last_holder_ = contention.holder;
  last_queue_position_ = position;
  current_pause_ = is_queue_unchanged ? 2 * current_pause_
                                      : expected_wait_multiplier * static_cast<int>(position + 1) *
                                            time_per_holder;
  current_pause_ = std::clamp<Clock::duration>(current_pause_, min_pause, max_pause);
  return current_pause_;
}

/// Without notifications, a waiter polls more often the nearer it is to the front of the queue, and
/// less often the longer the current holder has held the lock.
Clock::duration Backoff::pause_while_queued(const Contention& contention, Time now) {
  assert(contention.queue_position);
  last_holder_ = contention.holder;
  const Clock::duration typical_hold_time =
      std::max(contention.hold.typical, min_assumed_hold_time);
  const auto position = static_cast<std::int64_t>(*contention.queue_position);
  const Clock::duration max_pause =
      position == 0 ? std::min<Clock::duration>(max_poll_interval_, max_pause_of_first_waiter)
                    : max_pause_in_queue;
  return std::min(std::max({position * typical_hold_time / 2, typical_hold_time / 8,
                            (now - holder_first_seen_at_) / 8}),
                  max_pause);
}

/// A waiter that is not in the queue in memcached uses exponential backoff. Jitter keeps such
/// waiters from all polling at once.
///
/// While the queue is full, the pauses ignore LockOptions::interval, because each poll reads a long
/// record and the lock goes to the queued waiters first.
Clock::duration Backoff::pause_while_not_queued(const Contention& contention) {
  if (contention.is_queue_full)
    return max_pause_in_queue - random_time_below<Clock::duration>(max_pause_in_queue / 2);

  const Clock::duration typical_hold_time =
      std::max(contention.hold.typical, min_assumed_hold_time);
  const Clock::duration max_pause =
      std::min<Clock::duration>(max_poll_interval_, max_pause_in_queue);
  current_pause_ =
      std::min(current_pause_.count() == 0 ? typical_hold_time : current_pause_ * 3 / 2, max_pause);
  return std::min(current_pause_ / 2 + random_time_below(current_pause_), max_pause);
}

}  // namespace memcachedlock::detail
