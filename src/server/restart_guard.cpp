#include "server/restart_guard.hpp"

#include <algorithm>
#include <utility>

#include "platform/process.hpp"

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
  if (!next.waited_out) next.window = std::max(next.window, lease);
}

bool RestartTracker::is_current(const ServerItem& item, std::uint64_t cas, milliseconds lease,
                                std::uint64_t start) const {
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
    next.follows_another = next.id != 0;
    if (next.id != 0) next.former.at(next.replaced++ % next.former.size()) = next.id;
    next.id = found.id;
    next.first_seen = now;
    next.last_before = std::exchange(last_seen_, now);
    next.waited_out = false;
    // The longest lease of the epoch before, as far as this process knows.
    next.window = std::max(next.max_lease, least_window_);
    if (next.follows_another) restart = std::max(next.window, found.max_lease);
  }
  next.number = found.number;
  next.cas = cas;
  next.start = start;
  next.made = found.made;
  next.max_lease = std::max({next.max_lease, found.max_lease, lease});
  if (!next.waited_out) next.window = std::max(next.window, found.max_lease);
  return restart;
}

Admission RestartTracker::decide(RestartGuard guard, Clock::time_point now,
                                 std::optional<std::int64_t> time) {
  const MutexLock lock(kept_over_fork);
  Known& next = known_;
  Admission admission{.open = true, .epoch = next.number, .start = next.start};
  const bool guarded =
      guard == RestartGuard::strict || (guard == RestartGuard::known && next.follows_another);
  if (!guarded || next.waited_out) return admission;
  const milliseconds window = by_any_clock(next.window);
  admission.retry_at = next.first_seen + window;
  if (time) {
    const milliseconds age = std::chrono::seconds(std::max<std::int64_t>(*time - next.made, 0));
    constexpr std::chrono::seconds rounding{2};
    // The item's age is used only if this epoch began after the previous one was last seen.
    // Otherwise the address may now lead to another server, whose age says nothing.
    const bool is_later = now - age - rounding > next.last_before;
    if (!next.follows_another || is_later) {
      admission.retry_at = std::min<Clock::time_point>(admission.retry_at, now + window - age);
    }
  }
  admission.open = now >= admission.retry_at;
  if (admission.open) {
    // The guard stays open, because a longer lease that is used from now on was not granted before.
    next.waited_out = true;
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

bool RestartTracker::has_kept_memory_since(const ServerItem* found, Clock::time_point time) const {
  const MutexLock lock(kept_over_fork);
  return found != nullptr && found->id == known_.id && known_.first_seen < time;
}

}  // namespace memcachedlock::detail
