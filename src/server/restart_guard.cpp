#include "restart_guard.hpp"

#include <algorithm>
#include <utility>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

// An id is random, except for a mark and the number of flushes before the item was made. Ids of
// earlier versions have no mark, and those versions only compare ids.
constexpr std::uint64_t id_mark = 0x6d63'0000;
constexpr std::uint64_t id_mark_bits = 0xffff'0000;
constexpr std::uint64_t flush_bits = 0xffff;

std::uint64_t id_after(std::uint64_t flushes) {
  return (random_bits() & ~(id_mark_bits | flush_bits)) | id_mark | (flushes & flush_bits);
}

}  // namespace

bool RestartTracker::is_before(const ServerItem& item, std::uint64_t flushes) noexcept {
  return (item.id & id_mark_bits) == id_mark && (item.id & flush_bits) < (flushes & flush_bits);
}

RestartTracker::Known RestartTracker::known() const {
  const MutexLock lock(kept_over_fork);
  return known_;
}

void RestartTracker::note_flushes(std::uint64_t flushes, milliseconds lease) {
  const MutexLock lock(kept_over_fork);
  Known& next = known_;
  next.flushes = flushes;
  next.max_lease = std::max(next.max_lease, lease);
  next.earlier = std::max(next.earlier, lease);
}

void RestartTracker::note_uptime(const ClockReading& reading) {
  // memcached's uptime begins at 2, and counts whole seconds.
  const std::chrono::seconds age(std::clamp<std::int64_t>(reading.uptime, 2, 60) - 2);
  const Clock::time_point until = reading.received_at + std::min(pause, least_window_) - age;
  const MutexLock lock(kept_over_fork);
  // A reading of an earlier start may come late.
  const bool is_better =
      reading.start_number() == paused_start_ ? until < paused_until_ : until > paused_until_;
  if (!is_better) return;
  paused_start_ = reading.start_number();
  paused_until_ = until;
}

void RestartTracker::note_seen(const ServerItem& item) {
  const MutexLock lock(kept_over_fork);
  if (item.id == known_.id) last_seen_ = Clock::now();
}

void RestartTracker::note_grant(std::uint64_t id) {
  const MutexLock lock(kept_over_fork);
  granted_in_ = id;
}

bool RestartTracker::is_current(const ServerItem& item, std::uint64_t cas, milliseconds lease,
                                std::uint64_t start) {
  const MutexLock lock(kept_over_fork);
  const Known& now = known_;
  if (item.id == now.id) last_seen_ = Clock::now();
  // The start is compared too, because a server may keep its memory over a restart (memcached -e).
  return item.id == now.id && cas == now.cas && start == now.start &&
         std::max(lease, now.max_lease) <= item.max_lease && !is_before(item, now.flushes);
}

ServerItem RestartTracker::make_item(milliseconds longest, const ClockReading& reading,
                                     std::int64_t made, std::uint64_t seen) const {
  const Known before = known();
  ServerItem item;
  item.id = id_after(reading.flushes);
  // CAS ids begin again with each start of the server, so the number must be higher than before.
  // Within one start they go on rising, and the number that earlier versions use is still valid.
  const std::uint64_t begun = reading.epoch != 0 ? reading.epoch : reading.time_number();
  item.number = std::max({begun, before.number + 1, seen + 2});
  item.number = std::min(item.number, ServerItem::max_number);
  item.max_lease = std::max(before.max_lease, longest);
  item.made = made;
  return item;
}

std::optional<ServerItem> RestartTracker::corrected(const ServerItem& found, std::uint64_t cas,
                                                    milliseconds lease, std::uint64_t start) const {
  const Known before = known();
  ServerItem next = found;
  next.max_lease = std::max({before.max_lease, lease, found.max_lease});
  if (is_before(found, before.flushes)) {
    next.id = id_after(before.flushes);
    return next;
  }
  // The number is too low if the server's clock was set back before a restart. It is also too low
  // if the item is older than the one that is known.
  const bool other = found.id != before.id;
  if (found.number < before.number ||
      (other && found.number == before.number && start == before.start && cas < before.cas)) {
    next.number = before.number + (other ? 1 : 0);
    return next;
  }
  if (found.max_lease < next.max_lease) return next;
  return std::nullopt;
}

std::optional<milliseconds> RestartTracker::observe(const ServerItem& found, std::uint64_t cas,
                                                    milliseconds lease, std::uint64_t start,
                                                    Clock::time_point now) {
  const MutexLock lock(kept_over_fork);
  Known& next = known_;
  std::optional<milliseconds> restart;
  if (found.number < next.number) return restart;  // another thread has seen a later epoch
  if (found.id != next.id) {
    if (next.id != 0) restart = std::max({least_window_, next.max_lease, found.max_lease});
    // A client that has seen the server only during its pause knows no more than a new one.
    if (next.id != 0 && last_seen_ >= next.young_until) next.follows_another = true;
    next.young_until = start == paused_start_ ? paused_until_ : Clock::time_point{};
    if (next.id != 0) next.former.at(next.replaced++ % next.former.size()) = next.id;
    next.id = found.id;
    next.first_seen = now;
    next.last_before = std::exchange(last_seen_, now);
    next.waited_out = false;
    next.earlier = next.max_lease;
  }
  next.number = found.number;
  next.cas = cas;
  next.start = start;
  next.made = found.made;
  next.max_lease = std::max({next.max_lease, found.max_lease, lease});
  return restart;
}

Clock::time_point RestartTracker::end_of_guard(milliseconds lease, Clock::time_point now,
                                               const Evidence& evidence) const {
  const milliseconds others =
      std::min(known_.max_lease, evidence.earlier_lease.value_or(known_.max_lease));
  const milliseconds window =
      by_any_clock(std::max({least_window_, known_.earlier, lease, others}));
  const Clock::time_point by_sight = known_.first_seen + window;
  if (!evidence.time) return by_sight;
  const std::chrono::seconds age(std::max<std::int64_t>(*evidence.time - known_.made, 0));
  constexpr std::chrono::seconds rounding{2};
  // The item's age is used only if this epoch began after the previous one was last seen.
  // Otherwise the address may now lead to another server, whose age says nothing.
  const bool is_later = now - age - rounding > known_.last_before;
  if (known_.follows_another && !is_later) return by_sight;
  return std::min<Clock::time_point>(by_sight, now + window - age);
}

Admission RestartTracker::decide(RestartGuard guard, milliseconds lease, Clock::time_point now,
                                 const Evidence& evidence) {
  const MutexLock lock(kept_over_fork);
  Admission admission{
      .open = true,
      .epoch = known_.number,
      .start = known_.start,
      .needs_memo = guard != RestartGuard::off && granted_in_ != known_.id &&
                    now >= paused_until_ + (pause - std::min(pause, least_window_))};
  if (guard == RestartGuard::off) return admission;
  if (!known_.waited_out && (guard == RestartGuard::strict || known_.follows_another)) {
    admission.retry_at = end_of_guard(lease, now, evidence);
    // The guard stays open, because a longer lease that is used from now on was not granted before.
    known_.waited_out = admission.open = now >= admission.retry_at;
  }
  if (admission.open && known_.start == paused_start_ && now < paused_until_) {
    admission.open = false;
    admission.is_pause = true;
    admission.retry_at = paused_until_;
  }
  return admission;
}

bool RestartTracker::knows_any() const {
  const MutexLock lock(kept_over_fork);
  return known_.id != 0;
}

std::uint64_t RestartTracker::number() const {
  const MutexLock lock(kept_over_fork);
  return known_.number;
}

std::uint64_t RestartTracker::id() const {
  const MutexLock lock(kept_over_fork);
  return known_.id;
}

bool RestartTracker::has_come_back(const ServerItem& found, Clock::time_point sent_at) const {
  const MutexLock lock(kept_over_fork);
  const Known& now = known_;
  return found.id != now.id && sent_at > now.first_seen &&
         std::find(now.former.begin(), now.former.end(), found.id) != now.former.end();
}

bool RestartTracker::was_never_lost(std::uint64_t id, std::uint64_t cas) const {
  const MutexLock lock(kept_over_fork);
  return known_.id == id && cas > known_.cas;
}

}  // namespace memcachedlock::detail
