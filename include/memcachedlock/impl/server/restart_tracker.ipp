// What one client knows about a server's cache generations, and how long its acquires must wait in
// a new one (PROTOCOL.md, "Rules of restarts").
//
// The id of the server metadata identifies the generation. On the fast path, is_current() confirms
// that nothing has changed. Otherwise Cluster writes the result of make_metadata() or corrected(),
// and passes the metadata that it reads back to observe(). If the client knew another id, the
// records may be gone while their holders are still working.
//
// decide() protects those holders in two ways. The short restart pause lets running holders reclaim
// their locks. The longer restart guard lasts as long as the acquire's own lease, and protects
// holders that cannot reclaim. Both count from the start of the generation, which
// estimate_generation_start() determines.
#include "restart_tracker.hpp"

#include <algorithm>
#include <cassert>
#include <utility>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

// A metadata id is random except for its low 32 bits, which hold a magic number and the server's
// flush count when the metadata was created. Ids from earlier library versions lack the magic
// number, and those versions only compare ids for equality.
constexpr std::uint64_t id_magic = 0x6d63'0000;
constexpr std::uint64_t id_magic_mask = 0xffff'0000;
constexpr std::uint64_t flush_bits = 0xffff;

std::uint64_t make_metadata_id(std::uint64_t flushes) {
  return (random_bits() & ~(id_magic_mask | flush_bits)) | id_magic | (flushes & flush_bits);
}

bool follows_flush(std::uint64_t id) {
  return (id & id_magic_mask) == id_magic && (id & flush_bits) != 0;
}

/// Whether the server has run so long without a flush that it cannot have lost any locks recently.
/// The time of the last flush takes precedence over the flush count, because `stats reset` clears
/// the count.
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

/// Whether the known state is newer than `metadata`. Cache generations of one incarnation may share
/// a fencing epoch, in which case their CAS ids order them.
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
  next.max_earlier_lease = std::max(next.max_earlier_lease, lease);
}

void RestartTracker::note_reading(const ClockReading& reading) {
  const MutexLock lock(atfork_mutex);
  // Ignore a reading that arrives out of order, because it may come from an earlier incarnation.
  if (reading.sent_at < reading_.sent_at) return;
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
  const Known& current = known_;
  if (metadata.id == current.id) last_seen_ = Clock::now();

  // Compare the incarnation too, because memcached can keep its items across a restart (-e).
  const bool is_unchanged =
      metadata.id == current.id && cas == current.cas && incarnation == current.incarnation;
  const bool covers_our_leases = std::max(lease, current.max_lease) <= metadata.max_lease;
  return is_unchanged && covers_our_leases && !is_before(metadata, current.flushes);
}

ServerMetadata RestartTracker::make_metadata(milliseconds longest, const ClockReading& reading,
                                             std::int64_t created_at,
                                             std::uint64_t highest_peer_epoch) const {
  const Known before = known();
  ServerMetadata metadata;
  metadata.id = make_metadata_id(reading.flushes);

  // CAS ids start over when the server restarts, so the fencing epoch must increase. Within one
  // incarnation CAS ids keep increasing, so the epoch in the legacy item is still valid.
  const std::uint64_t base_epoch =
      reading.legacy_fencing_epoch != 0 ? reading.legacy_fencing_epoch : reading.time_based_epoch();
  metadata.fencing_epoch = std::max({base_epoch, before.fencing_epoch + 1, highest_peer_epoch + 2});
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

  // Metadata that survived a flush needs a new id, or no client would notice that the locks are
  // gone.
  if (is_before(found, before.flushes)) {
    next.id = make_metadata_id(before.flushes);
    return next;
  }

  // The fencing epoch is too low if the server's clock was set back before a restart, or if the
  // metadata is older than the known one. A different cache generation must exceed the known epoch,
  // because its CAS ids may have started over (PROTOCOL.md, "Rules of fencing tokens").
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
    return std::nullopt;  // another thread has already observed newer metadata

  std::optional<milliseconds> restart;
  if (found.id != known_.id) {
    const bool knew_another = known_.id != 0;
    if (knew_another) restart = std::max({least_window_, known_.max_lease, found.max_lease});
    begin_cache_generation(found.id, now);

    // Without the restart pause, we could acquire a key before its holder has reclaimed it.
    known_.expects_holders =
        knew_another || !is_first_use(found, incarnation, reading_, last_flush);
  }

  // Otherwise fencing tokens would decrease.
  assert(found.fencing_epoch >= known_.fencing_epoch);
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
    // A client that saw the previous generation only during its restart pause is treated like a new
    // client.
    if (last_seen_ >= end_of_pause(least_window_)) known_.follows_known_generation = true;
    known_.previous_ids.at(known_.previous_id_count++ % known_.previous_ids.size()) =
        known_.id;  // for has_reappeared()
  }

  known_.id = id;

  // The generation may be older, but assume that it starts now, because a guard that starts too
  // early could end while an old lease is still running.
  known_.began = known_.first_seen = now;
  known_.previous_last_seen = std::exchange(last_seen_, now);

  known_.has_granted = granted_in_ == id;
  known_.longest_guarded.reset();
  known_.max_earlier_lease = known_.max_lease;
}

/// Moves the start of the generation back to the creation time of the metadata. If the client knew
/// an earlier generation, this happens only if the metadata was created after that generation was
/// last seen. Otherwise the address may now lead to another server, and the age of its metadata
/// proves nothing.
void RestartTracker::estimate_generation_start() {
  if (reading_.incarnation() != known_.incarnation || reading_.time <= known_.created_at) return;

  // Cap the age, because a larger one could overflow the clock's nanoseconds.
  constexpr std::chrono::seconds max_age = std::chrono::hours(24 * 365);
  constexpr std::chrono::seconds rounding{2};
  const Clock::time_point created_at =
      reading_.received_at -
      std::min(std::chrono::seconds(reading_.time - known_.created_at), max_age);
  if (!known_.follows_known_generation || created_at - rounding > known_.previous_last_seen)
    known_.began = std::min(known_.began, created_at);
}

/// No holder may reclaim its lock after the first grant, so that grant ends the restart pause for
/// all clients.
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

  // Writing `^granted` during the restart pause would stop holders from reclaiming their locks.
  admission.needs_marker = !known_.has_granted && now >= end_of_pause(pause);
  admission.is_after_loss = known_.follows_known_generation || follows_flush(known_.id);

  // With RestartGuard::known, a new client waits only for the restart pause, because it cannot tell
  // a restart from the server's first start.
  admission.is_restart_pause = guard == RestartGuard::pause ||
                               (guard == RestartGuard::known && !known_.follows_known_generation);
  if (admission.is_restart_pause) {
    admission.retry_at = end_of_pause(least_window_);
  } else {
    // The longest lease known when the guard first admits an acquire caps all later waits in this
    // generation. No lease from before the generation can be longer, and without the cap an
    // acquire with a longer lease would wait for its full length.
    std::optional<milliseconds>& longest = known_.longest_guarded;
    if (longest && earlier_lease)
      longest = std::min(*longest, std::max(known_.max_earlier_lease, *earlier_lease));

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
  const Known& current = known_;
  return found.id != current.id && sent_at > current.first_seen &&
         std::find(current.previous_ids.begin(), current.previous_ids.end(), found.id) !=
             current.previous_ids.end();
}

bool RestartTracker::was_never_lost(std::uint64_t id, std::uint64_t cas) const {
  const MutexLock lock(atfork_mutex);
  return known_.id == id && cas > known_.cas;
}

}  // namespace memcachedlock::detail
