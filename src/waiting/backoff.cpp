#include "backoff.hpp"

#include <algorithm>
#include <cassert>
#include <random>

namespace memcachedlock::detail {

namespace {

using std::chrono::microseconds;

// About a round trip on a fast network.
constexpr microseconds shortest_hold{50};

}  // namespace

Backoff::Backoff(const LockOptions& options)
    : longest_(options.interval),
      max_pause_far_back_(
          std::clamp(options.timeout * 3 / 4, max_pause_in_queue, max_pause_far_back)) {}

Clock::duration Backoff::after(const Contention& contention, Time now) {
  if (contention.queue_position && contention.notifiable) return while_notifiable(contention);
  if (contention.queue_position && !contention.local) return while_queued(contention, now);
  last_position_.reset();
  if (contention.local) return behind_local_holder(contention, now);
  return outside(contention);
}

/// A holder of this process wakes the waiter. If it has not within a lease, its entry was left
/// behind and expires within seconds, so the waiter polls for that.
Clock::duration Backoff::behind_local_holder(const Contention& contention, Time now) {
  if (local_holder_ != contention.holder) {
    local_holder_ = contention.holder;
    local_lease_end_ = now + contention.lease;
  }
  return std::min<Clock::duration>(
      longest_, now < local_lease_end_ ? local_lease_end_ - now : max_pause_of_next);
}

/// A waiter that can be notified polls only in case that the notification is lost. So it polls when
/// its grant is long overdue, and then less and less often while nothing changes.
Clock::duration Backoff::while_notifiable(const Contention& contention) {
  assert(contention.queue_position);
  constexpr int patience = 4;
  constexpr std::chrono::milliseconds shortest_pause{5};
  const std::size_t position = *contention.queue_position;
  const Clock::duration turn =
      std::max<Clock::duration>(contention.hold.usual, shortest_hold) + 2 * contention.round_trip;
  constexpr std::size_t far_back = 8;
  const bool polls_soon = position < far_back || !contention.confirmed;
  const Clock::duration most = position == 0 ? max_pause_of_next
                               : polls_soon  ? max_pause_in_queue
                                             : max_pause_far_back_;
  const bool same = contention.holder == last_holder_ && last_position_ == position;
  last_holder_ = contention.holder;
  last_position_ = position;
  // Its entry may expire after 2 s, unless it writes by then that it still waits.
  constexpr std::chrono::seconds longest_first{1};
  step_ = same ? 2 * step_
               : std::min<Clock::duration>(patience * static_cast<int>(position + 1) * turn,
                                           longest_first);
  step_ = std::clamp<Clock::duration>(step_, shortest_pause, most);
  return step_;
}

/// Without notifications, a waiter estimates when it will be granted the lock, and polls often only
/// then.
Clock::duration Backoff::while_queued(const Contention& contention, Time now) {
  assert(contention.queue_position);
  const Clock::duration hold = std::max(contention.hold.usual, shortest_hold);
  const Clock::duration deviation =
      contention.hold.deviation.count() > 0
          ? std::clamp<Clock::duration>(contention.hold.deviation, hold / 64, hold / 4)
          : hold / 8;
  estimate(contention, now, hold, deviation);
  const Time first_end = earliest_begin_ + hold - 2 * deviation;
  const Time last_end = latest_begin_ + hold + 2 * deviation;
  // The longer the holder is overdue, the longer the pause.
  const Clock::duration overdue =
      std::clamp<Clock::duration>((now - last_end) / 4, Clock::duration(0), max_pause_in_queue);
  if (*contention.queue_position == 0) {
    const Clock::duration step = (last_end - first_end) / 6;
    const Clock::duration pause = now < first_end ? first_end - now : std::max(step, overdue);
    return std::min(pause, std::min<Clock::duration>(longest_, max_pause_of_next));
  }
  Time until;
  if (*contention.queue_position == 1) {
    // Just after it has become the first waiter, to see when the new holder began.
    until = last_end + contention.round_trip;
    if (until - first_end > hold / 2) until = first_end + (until - first_end) / 2;
  } else {
    // Until it may have become the second waiter.
    until =
        earliest_begin_ + static_cast<std::int64_t>(*contention.queue_position) * hold - hold / 2;
  }
  return std::min<Clock::duration>(
      std::max<Clock::duration>({until - now, overdue, hold / 8, shortest_hold}),
      max_pause_in_queue);
}

/// Estimates when the holder acquired the lock.
void Backoff::estimate(const Contention& contention, Time now, Clock::duration hold,
                       Clock::duration deviation) {
  const Clock::duration hand_over = 2 * contention.round_trip;
  if (!contention.confirmed) {  // it was granted the lock just now
    earliest_begin_ = now;
    latest_begin_ = now + hand_over;
  } else if (!last_position_ || contention.holder != last_holder_) {
    Time first = now - hold;
    Time last = now;
    if (last_position_) {
      first = std::max(first, polled_at_);
      if (*last_position_ > *contention.queue_position) {  // it was granted to others since
        const auto turns = static_cast<std::int64_t>(*last_position_ - *contention.queue_position);
        first = std::max(first, earliest_begin_ + turns * hold);
        last = std::min(last, latest_begin_ + turns * (hold + 2 * deviation + hand_over));
      }
    }
    earliest_begin_ = std::min(first, now);
    latest_begin_ = std::max(last, earliest_begin_);
  }
  last_holder_ = contention.holder;
  last_position_ = contention.queue_position;
  polled_at_ = now;
}

/// Outside the queue, as when that is full, a waiter polls less and less often. Its pauses are
/// random, so that not all such waiters poll at once.
Clock::duration Backoff::outside(const Contention& contention) {
  thread_local std::minstd_rand random(std::random_device{}());
  std::uniform_real_distribution<double> jitter(0.5, 1.5);
  const Clock::duration hold = std::max(contention.hold.usual, shortest_hold);
  const Clock::duration most = std::min<Clock::duration>(longest_, max_pause_in_queue);
  step_ = std::min(step_.count() == 0 ? hold : step_ * 3 / 2, most);
  return std::min(std::chrono::duration_cast<Clock::duration>(step_ * jitter(random)), most);
}

}  // namespace memcachedlock::detail
