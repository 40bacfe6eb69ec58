// What one client knows of a server's epochs, and for how long its acquires must wait in a new one
// (PROTOCOL.md, "Rules of restarts").
//
// The id of the server's item names the epoch. is_current() says that nothing has changed, which is
// the usual case. Otherwise the Cluster writes what make_metadata() or corrected() returns, and
// passes the item that it then reads to observe(). If the client knew another id, the locks may be
// gone, while their holders still work.
//
// decide() has two ways to protect those holders. The short *pause* lets running holders write
// their entries again. The long *guard* lasts for a lease like the acquire's own, for those that
// can't. Both count from the beginning of the epoch, which estimate_generation_start() finds.
#include "restart_tracker.hpp"

#include <algorithm>
#include <cassert>
#include <utility>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

// An id is random, except for a mark and the number of flushes before the item was made. Ids of
// earlier versions have no mark, and those versions only compare ids.
constexpr std::uint64_t id_magic = 0x6d63'0000;
constexpr std::uint64_t id_magic_mask = 0xffff'0000;
constexpr std::uint64_t flush_bits = 0xffff;

std::uint64_t id_after(std::uint64_t flushes) {
  return (random_bits() & ~(id_magic_mask | flush_bits)) | id_magic | (flushes & flush_bits);
}

bool follows_flush(std::uint64_t id) {
  return (id & id_magic_mask) == id_magic && (id & flush_bits) != 0;
}

/// Whether the server can't have lost any locks lately, because it has run for long without a
/// flush. The number of flushes is the lesser evidence, because `stats reset` clears it.
bool is_first_use(const ServerMetadata& metadata, std::uint64_t incarnation,
                  const ClockReading& reading, std::int64_t last_flush) {
  const bool has_undated_flush =
      last_flush == 0 && (reading.flushes > 0 || follows_flush(metadata.id));
  return reading.incarnation() == incarnation && !has_undated_flush &&
         reading.uptime - last_flush >= RestartTracker::long_uptime.count();
}

}  // namespace

bool RestartTracker::is_before(const ServerMetadata& metadata, std::uint64_t flushes) noexcept {
  return (metadata.id & id_magic_mask) == id_magic &&
         (metadata.id & flush_bits) < (flushes & flush_bits);
}

/// Epochs of one start may have the same number. The CAS ids show their order then.
bool RestartTracker::Known::is_later_than(const ServerMetadata& metadata, std::uint64_t its_cas,
                                          std::uint64_t its_incarnation) const {
  return metadata.fencing_epoch < fencing_epoch ||
         (metadata.id != id && metadata.fencing_epoch == fencing_epoch &&
          its_incarnation == incarnation && its_cas < cas);
}

RestartTracker::Known RestartTracker::known() const {
  const MutexLock lock(atfork_mutex);
  return known_;
}

void RestartTracker::note_flushes(std::uint64_t flushes, milliseconds lease) {
  const MutexLock lock(atfork_mutex);
  Known& next = known_;
  next.flushes = flushes;
  next.max_lease = std::max(next.max_lease, lease);
  next.earlier = std::max(next.earlier, lease);
}

void RestartTracker::note_reading(const ClockReading& reading) {
  const MutexLock lock(atfork_mutex);
  if (reading.sent_at < reading_.sent_at) return;  // a late answer, perhaps of an earlier start
  reading_ = reading;
  estimate_generation_start();
}

void RestartTracker::note_seen(const ServerMetadata& metadata) {
  const MutexLock lock(atfork_mutex);
  if (metadata.id == known_.id) last_seen_ = Clock::now();
}

void RestartTracker::note_grant(std::uint64_t id) {
  const MutexLock lock(atfork_mutex);
  granted_in_ = id;
  if (id == known_.id) known_.has_granted = true;
}

bool RestartTracker::is_current(const ServerMetadata& metadata, std::uint64_t cas,
                                milliseconds lease, std::uint64_t incarnation) {
  const MutexLock lock(atfork_mutex);
  const Known& now = known_;
  if (metadata.id == now.id) last_seen_ = Clock::now();

  // The start is compared too, because a server may keep its memory over a restart (memcached -e).
  const bool is_unchanged =
      metadata.id == now.id && cas == now.cas && incarnation == now.incarnation;
  const bool covers_our_leases = std::max(lease, now.max_lease) <= metadata.max_lease;
  return is_unchanged && covers_our_leases && !is_before(metadata, now.flushes);
}

ServerMetadata RestartTracker::make_metadata(milliseconds longest, const ClockReading& reading,
                                             std::int64_t created_at, std::uint64_t seen) const {
  const Known before = known();
  ServerMetadata metadata;
  metadata.id = id_after(reading.flushes);

  // CAS ids begin again with each start of the server, so the number must be higher than before.
  // Within one start they go on rising, and the number that earlier versions use is still valid.
  const std::uint64_t begun =
      reading.legacy_fencing_epoch != 0 ? reading.legacy_fencing_epoch : reading.time_based_epoch();
  metadata.fencing_epoch = std::max({begun, before.fencing_epoch + 1, seen + 2});
  metadata.fencing_epoch = std::min(metadata.fencing_epoch, ServerMetadata::max_fencing_epoch);

  metadata.max_lease = std::max(before.max_lease, longest);
  metadata.created_at = created_at;
  return metadata;
}

std::optional<ServerMetadata> RestartTracker::corrected(const ServerMetadata& found,
                                                        std::uint64_t cas, milliseconds lease,
                                                        std::uint64_t incarnation) const {
  const Known before = known();
  ServerMetadata next = found;
  next.max_lease = std::max({before.max_lease, lease, found.max_lease});

  // With its old id, no client would see that the flush has taken the locks.
  if (is_before(found, before.flushes)) {
    next.id = id_after(before.flushes);
    return next;
  }

  // The number is too low if the server's clock was set back before a restart. It is also too low
  // if the item is older than the one that is known. Another epoch must exceed the known number,
  // because its CAS ids may have begun again (PROTOCOL.md, "Rules of fencing tokens").
  if (before.is_later_than(found, cas, incarnation)) {
    next.fencing_epoch = before.fencing_epoch + (found.id != before.id ? 1 : 0);
    return next;
  }

  if (found.max_lease < next.max_lease) return next;
  return std::nullopt;
}

bool RestartTracker::needs_last_flush(const ServerMetadata& found) const {
  const MutexLock lock(atfork_mutex);
  return known_.id == 0 && granted_in_ != found.id && reading_.uptime >= long_uptime.count();
}

std::optional<milliseconds> RestartTracker::observe(const ServerMetadata& found, std::uint64_t cas,
                                                    milliseconds lease, std::uint64_t incarnation,
                                                    Clock::time_point now,
                                                    std::int64_t last_flush) {
  const MutexLock lock(atfork_mutex);
  if (known_.is_later_than(found, cas, incarnation))
    return std::nullopt;  // another thread was faster

  std::optional<milliseconds> restart;
  if (found.id != known_.id) {
    const bool knew_another = known_.id != 0;
    if (knew_another) restart = std::max({least_window_, known_.max_lease, found.max_lease});
    begin_cache_generation(found.id, now);

    // Without a pause, we could take a key before its holder has restored its entry.
    known_.expects_holders =
        knew_another || !is_first_use(found, incarnation, reading_, last_flush);
  }

  assert(found.fencing_epoch >= known_.fencing_epoch);  // or fencing tokens would fall
  known_.fencing_epoch = found.fencing_epoch;
  known_.cas = cas;
  known_.incarnation = incarnation;
  known_.created_at = found.created_at;
  known_.max_lease = std::max({known_.max_lease, found.max_lease, lease});
  estimate_generation_start();
  return restart;
}

void RestartTracker::begin_cache_generation(std::uint64_t id, Clock::time_point now) {
  if (known_.id != 0) {
    // A client that has seen the server only during its pause knows no more than a new one.
    if (last_seen_ >= end_of_pause(least_window_)) known_.follows_another = true;
    known_.former.at(known_.replaced++ % known_.former.size()) = known_.id;  // for has_reappeared()
  }

  known_.id = id;

  // The epoch may be older, but a guard that begins too early would end within an old lease.
  known_.began = known_.first_seen = now;
  known_.last_before = std::exchange(last_seen_, now);

  known_.has_granted = granted_in_ == id;
  known_.longest_guarded.reset();
  known_.earlier = known_.max_lease;
}

/// If the client knew another epoch, the item's age is used only if this epoch began after the
/// previous one was last seen. Otherwise the address may now lead to another server, whose age says
/// nothing.
void RestartTracker::estimate_generation_start() {
  if (reading_.incarnation() != known_.incarnation || reading_.time <= known_.created_at) return;

  constexpr std::chrono::seconds oldest = std::chrono::hours(24 * 365);  // more could overflow
  constexpr std::chrono::seconds rounding{2};
  const Clock::time_point created_at =
      reading_.received_at -
      std::min(std::chrono::seconds(reading_.time - known_.created_at), oldest);
  if (!known_.follows_another || created_at - rounding > known_.last_before)
    known_.began = std::min(known_.began, created_at);
}

/// No holder returns after the first grant, so that ends the pause for all clients.
Clock::time_point RestartTracker::end_of_pause(milliseconds limit) const {
  if (!known_.expects_holders || known_.has_granted) return {};
  return known_.began + std::min(pause, limit);
}

Admission RestartTracker::decide(RestartGuard guard, milliseconds lease, Clock::time_point now,
                                 std::optional<milliseconds> earlier_lease) {
  const MutexLock lock(atfork_mutex);
  Admission admission{.is_admitted = true,
                      .fencing_epoch = known_.fencing_epoch,
                      .cache_generation = {known_.incarnation, known_.id}};
  if (guard == RestartGuard::off) return admission;

  // Writing `^granted` within the pause would stop holders from restoring their entries.
  admission.needs_marker = !known_.has_granted && now >= end_of_pause(pause);
  admission.is_after_loss = known_.follows_another || follows_flush(known_.id);

  // With `known`, a new client only pauses, because it can't tell a restart from a first start.
  admission.is_restart_pause =
      guard == RestartGuard::pause || (guard == RestartGuard::known && !known_.follows_another);
  if (admission.is_restart_pause) {
    admission.retry_at = end_of_pause(least_window_);
  } else {
    // When the guard first opens, the longest lease known then limits all later waits of this
    // epoch. A longer one was not granted before it, and would otherwise wait for its whole length.
    std::optional<milliseconds>& longest = known_.longest_guarded;
    if (longest && earlier_lease)
      longest = std::min(*longest, std::max(known_.earlier, *earlier_lease));

    // The last holder of the key may have had the same lease, and may be suspended.
    const milliseconds guarded = std::min(lease, longest.value_or(lease));
    admission.retry_at = known_.began + with_clock_drift(std::max(least_window_, guarded));
    if (!longest && now >= admission.retry_at) longest = known_.max_lease;
  }
  admission.is_admitted = now >= admission.retry_at;
  return admission;
}

std::uint64_t RestartTracker::id() const {
  const MutexLock lock(atfork_mutex);
  return known_.id;
}

bool RestartTracker::has_reappeared(const ServerMetadata& found, Clock::time_point sent_at) const {
  const MutexLock lock(atfork_mutex);
  const Known& now = known_;
  return found.id != now.id && sent_at > now.first_seen &&
         std::find(now.former.begin(), now.former.end(), found.id) != now.former.end();
}

bool RestartTracker::was_never_lost(std::uint64_t id, std::uint64_t cas) const {
  const MutexLock lock(atfork_mutex);
  return known_.id == id && cas > known_.cas;
}

}  // namespace memcachedlock::detail
