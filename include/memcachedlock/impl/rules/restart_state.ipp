// The time from one restart or flush to the next is a cache generation, which is identified by the
// id of the server metadata. On the fast path, is_current() confirms that nothing has changed.
// Otherwise Cluster writes the result of make_metadata() or corrected_metadata(), and passes the
// metadata that it reads back to observe(). If the client knew another id, locks may have been
// erased while their holders are still working.
//
// decide() protects those holders in two ways. The short restart pause gives running holders time
// to reclaim their locks. The longer restart guard lasts as long as the acquire's own lease, and
// protects holders that cannot reclaim theirs, for example because they are suspended. Both count
// from the start of the generation, which estimate_generation_start() determines. By default, a
// client that did not know the previous generation waits only until the server has run for
// `restart_window`.
#include "restart_state.hpp"

#include <algorithm>
#include <cassert>
#include <tuple>
#include <utility>

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

// A greater age could overflow the clock's nanoseconds.
constexpr std::chrono::seconds max_server_age = std::chrono::hours(24 * 365);
// memcached's uptime starts at 2 s, and advances in whole seconds.
constexpr std::chrono::seconds max_uptime_excess{3};

/// Returns how long the server reports to have run without a flush, or 0 if that is unknown. The
/// time of the last flush takes precedence over the flush count, because `stats reset` clears the
/// count, and a flush that memcached -F rejects raises it.
std::chrono::seconds uptime_without_flush(const ServerMetadata& metadata, std::uint64_t incarnation,
                                          const ClockReading& reading,
                                          std::optional<std::int64_t> last_flush) {
  const bool has_flush_at_unknown_time =
      !last_flush && (reading.flushes > 0 || was_created_after_flush(metadata.id));
  if (reading.incarnation() != incarnation || has_flush_at_unknown_time) return {};
  return std::clamp(std::chrono::seconds(reading.uptime - last_flush.value_or(0)), {},
                    max_server_age);
}

}  // namespace

/// A higher fencing epoch is newer. Metadata from before and after a flush may have the same epoch,
/// but CAS ids keep increasing until memcached restarts, so the higher CAS id is then newer.
bool RestartState::has_seen_newer_than(const MetadataSighting& found) const {
  const ServerMetadata& metadata = found.metadata;
  return metadata.fencing_epoch < fencing_epoch_ ||
         (metadata.id != id_ && metadata.fencing_epoch == fencing_epoch_ &&
          found.incarnation == incarnation_ && found.cas < cas_);
}

/// The counts can really fall, after `stats reset` or a restart, but only a request that was sent
/// after the last count proves that (PROTOCOL.md, "Rules of evictions").
void RestartState::note_flush_count(std::uint64_t flushes, const ClockReading& reading,
                                    Clock::time_point now) {
  const bool is_behind = std::tuple(reading.incarnation(), reading.flushes, flushes) <
                         std::tuple(checked_incarnation(), checked_flush_count(), flushes_);
  if (is_behind && reading.sent_at < flushes_counted_at_) return;

  flushes_counted_at_ = now;
  flushes_ = flushes;
  checked_flush_count_ = reading.flushes;
  checked_incarnation_ = reading.incarnation();
}

void RestartState::note_reading(const ClockReading& reading) {
  // Ignore a reading that arrives out of order, because it may date from before a restart.
  if (reading.sent_at < last_clock_reading_.sent_at) return;
  last_clock_reading_ = reading;
  estimate_generation_start();
}

void RestartState::note_metadata_seen(const ServerMetadata& metadata, Clock::time_point now) {
  if (metadata.id == id_) metadata_last_seen_at_ = now;
}

void RestartState::note_grant(std::uint64_t id) {
  metadata_id_at_last_grant_ = id;
  if (id == id_) has_granted_lock_ = true;
}

bool RestartState::is_current(const MetadataSighting& found) const {
  const auto& [metadata, cas, lease, incarnation] = found;

  // Also check that memcached has not restarted, because its items can survive a restart (option
  // -e).
  const bool is_unchanged = metadata.id == id_ && cas == cas_ && incarnation == incarnation_;
  const bool is_max_lease_up_to_date = std::max(lease, max_lease_) <= metadata.max_lease;
  return is_unchanged && is_max_lease_up_to_date && !predates_last_flush(metadata.id, flushes_);
}

ServerMetadata RestartState::make_metadata(milliseconds longest_known_lease,
                                           const ClockReading& reading, std::int64_t created_at,
                                           std::uint64_t highest_peer_epoch,
                                           RandomSource random_source) const {
  ServerMetadata metadata;
  metadata.id = make_metadata_id(random_source(), reading.flushes);

  // A fencing token consists of the epoch and a CAS id. CAS ids start over when the server
  // restarts, so the epoch must increase.
  metadata.fencing_epoch =
      std::max({reading.time_based_fencing_epoch(), fencing_epoch_ + 1, highest_peer_epoch + 2});
  metadata.fencing_epoch = std::min(metadata.fencing_epoch, ServerMetadata::max_fencing_epoch);

  metadata.max_lease = std::max(max_lease_, longest_known_lease);
  metadata.created_at = created_at;
  return metadata;
}

std::optional<ServerMetadata> RestartState::corrected_metadata(const MetadataSighting& found,
                                                               RandomSource random_source) const {
  const ServerMetadata& metadata = found.metadata;
  ServerMetadata new_metadata = metadata;
  new_metadata.max_lease = std::max({max_lease_, found.lease, metadata.max_lease});

  // Metadata that survived a flush needs a new id, or no client would notice that the locks are
  // gone.
  if (predates_last_flush(metadata.id, flushes_)) {
    new_metadata.id = make_metadata_id(random_source(), flushes_);
    return new_metadata;
  }

  // If this client has already seen newer metadata, raise the fencing epoch so that fencing tokens
  // do not decrease. This can happen if the server's clock was set back before a restart. With the
  // same metadata id, the highest epoch seen so far is enough. With another id, the epoch must
  // exceed it, because the CAS ids in the tokens may have started over (PROTOCOL.md, "Rules of
  // fencing tokens").
  if (has_seen_newer_than(found)) {
    new_metadata.fencing_epoch = fencing_epoch_ + (metadata.id != id_ ? 1 : 0);
    return new_metadata;
  }

  if (metadata.max_lease < new_metadata.max_lease) return new_metadata;
  return std::nullopt;
}

bool RestartState::needs_last_flush_time(const ServerMetadata& metadata) const {
  if (id_ != 0) return false;
  const std::chrono::seconds uptime(std::min(last_clock_reading_.uptime, max_server_age.count()));

  // The guard counts from the creation of the metadata, unless the server is provably older. A
  // grant proves nothing here, because its client may not have waited.
  const std::chrono::seconds metadata_age(
      std::min(last_clock_reading_.time - metadata.created_at, max_server_age.count()));
  return restart_window_ > pause && metadata_age < with_clock_drift(restart_window_) &&
         uptime - max_uptime_excess > std::max(metadata_age, {});
}

std::optional<milliseconds> RestartState::observe(const MetadataSighting& found,
                                                  Clock::time_point now,
                                                  std::optional<std::int64_t> last_flush) {
  if (has_seen_newer_than(found)) return std::nullopt;  // Another thread was faster.
  const auto& [metadata, cas, lease, incarnation] = found;

  std::optional<milliseconds> lost_lease_duration;
  if (metadata.id != id_) {
    const bool knew_previous_metadata = id_ != 0;
    if (knew_previous_metadata)
      lost_lease_duration = std::max({restart_window_, max_lease_, metadata.max_lease});
    begin_cache_generation(metadata.id, now);

    const auto uptime =
        knew_previous_metadata
            ? std::chrono::seconds(0)
            : uptime_without_flush(metadata, incarnation, last_clock_reading_, last_flush);
    emptied_at_ = now - (uptime - max_uptime_excess);
  }

  fencing_epoch_ = metadata.fencing_epoch;
  cas_ = cas;
  incarnation_ = incarnation;
  created_at_ = metadata.created_at;
  max_lease_ = std::max({max_lease_, metadata.max_lease, lease});
  estimate_generation_start();
  return lost_lease_duration;
}

void RestartState::begin_cache_generation(std::uint64_t id, Clock::time_point now) {
  if (id_ != 0) {
    // Remember that this client used the server before this restart or flush, because it must then
    // wait for a full lease under RestartGuard::known. A client that saw the previous metadata only
    // during that generation's restart pause is still treated as a new client.
    if (metadata_last_seen_at_ >= restart_pause_end(restart_window_))
      used_earlier_generation_ = true;
    previous_metadata_ids_.at(previous_metadata_count_++ % previous_metadata_ids_.size()) =
        id_;  // for is_superseded_metadata()
  }

  id_ = id;

  // The restart or flush may have happened earlier, but assume that it happened now. A wait that
  // starts too early could end while an erased lease is still running.
  generation_start_ = metadata_first_seen_at_ = now;
  previous_metadata_last_seen_at_ = std::exchange(metadata_last_seen_at_, now);

  has_granted_lock_ = metadata_id_at_last_grant_ == id;
  max_erased_lease_.reset();
  max_lease_before_restart_ = max_lease_;
}

/// Shortens the wait after a restart or flush by counting it from when the new metadata was
/// created, instead of from when this client first saw it. This is skipped if the new metadata
/// already existed while the client still saw the previous one. The address then probably leads to
/// a different server, whose metadata age does not show when the locks were lost.
void RestartState::estimate_generation_start() {
  if (last_clock_reading_.incarnation() != incarnation_ || last_clock_reading_.time <= created_at_)
    return;

  constexpr std::chrono::seconds max_clock_rounding{2};
  const Clock::time_point created_at =
      last_clock_reading_.received_at -
      std::min(std::chrono::seconds(last_clock_reading_.time - created_at_), max_server_age);
  if (!used_earlier_generation_ ||
      created_at - max_clock_rounding > previous_metadata_last_seen_at_)
    generation_start_ = std::min(generation_start_, created_at);
}

/// Returns when the restart pause ends, which is at most `max_pause` after the generation's start.
/// Returns a time in the past if any client has already been granted a new lock, because earlier
/// holders may then no longer reclaim theirs.
Clock::time_point RestartState::restart_pause_end(milliseconds max_pause) const {
  if (has_granted_lock_) return {};
  return generation_start_ + std::min(pause, max_pause);
}

Admission RestartState::decide(RestartGuard guard, milliseconds lease, Clock::time_point now,
                               std::optional<milliseconds> max_reported_lease) {
  assert(lease.count() >= 0);
  Admission admission{.is_admitted = true,
                      .fencing_epoch = fencing_epoch_,
                      .cache_generation = {incarnation_, id_}};
  if (guard == RestartGuard::off) return admission;

  // The item `^granted` stops earlier holders from reclaiming their locks, so it must not be
  // written until the time reserved for that is over.
  admission.needs_granted_marker = !has_granted_lock_ && now >= restart_pause_end(reclaim_time);
  admission.is_after_restart_or_flush = used_earlier_generation_ || was_created_after_flush(id_);

  // With RestartGuard::known, only a client that used the server before the restart waits for its
  // own lease. A new client cannot tell a restart from the server's first start, so it waits only
  // until the server has run for `restart_window`. That protects a holder that is cut off from the
  // server, and delays nobody at a server that has been up for longer.
  const bool is_new_client = guard == RestartGuard::known && !used_earlier_generation_;
  if (guard == RestartGuard::pause || is_new_client) {
    const auto pause_end = restart_pause_end(restart_window_);
    const auto window_end =
        std::min(emptied_at_, generation_start_) + with_clock_drift(restart_window_);
    const bool waits_for_window =
        is_new_client && restart_window_ > pause && window_end > std::max(now, pause_end);
    admission.is_restart_pause = !waits_for_window;
    admission.retry_at = waits_for_window ? window_end : pause_end;
  } else {
    // An acquire waits for the duration of its own lease, but no longer than `max_erased_lease_`,
    // the longest lease that the restart or flush can have erased. That limit is set when the first
    // acquire has finished waiting. It never increases afterward, because a longer lease that
    // appears later belongs to a new lock.
    if (max_erased_lease_ && max_reported_lease)
      max_erased_lease_ =
          std::min(*max_erased_lease_, std::max(max_lease_before_restart_, *max_reported_lease));

    // The key's holder from before the restart may have had the same lease. If it is suspended, it
    // cannot reclaim its lock, so wait until that lease has expired.
    const milliseconds lease_to_wait_out = std::min(lease, max_erased_lease_.value_or(lease));
    admission.retry_at =
        generation_start_ + with_clock_drift(std::max(restart_window_, lease_to_wait_out));
    if (!max_erased_lease_ && now >= admission.retry_at) max_erased_lease_ = max_lease_;
  }
  admission.is_admitted = now >= admission.retry_at;
  return admission;
}

bool RestartState::may_have_guarded_holders() const {
  const bool has_used_server =
      used_earlier_generation_ ||
      (id_ != 0 && metadata_last_seen_at_ >= restart_pause_end(restart_window_));
  return metadata_id_at_last_grant_ != 0 || !has_used_server;
}

bool RestartState::is_superseded_metadata(const ServerMetadata& metadata,
                                          Clock::time_point sent_at) const {
  return metadata.id != id_ && sent_at > metadata_first_seen_at_ &&
         std::ranges::contains(previous_metadata_ids_, metadata.id);
}

}  // namespace memcachedlock::detail
