// What one client knows about a server's restarts and flushes, and how long its acquires must wait
// after one (PROTOCOL.md, "Rules of restarts").
//
// A cache generation lasts from one restart or flush to the next, and is identified by the id in
// the server metadata item. An incarnation is one run of the memcached process. The fencing epoch
// is the high-order part of fencing tokens. The restart guard delays acquires until erased leases
// would have expired. The restart pause is a shorter delay (2 s) in which only earlier holders
// may lock, so that they can reclaim their locks.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>

#include "../platform/clock.hpp"
#include "../wire/clock_reading.hpp"
#include "../wire/server_metadata.hpp"
#include "../wire/snapshot.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Whether a lease may be granted now, or must wait because the server was recently restarted or
/// flushed.
struct Admission {
  bool is_admitted = false;
  std::uint64_t fencing_epoch = 0;        ///< the first part of the fencing token
  CacheGeneration cache_generation = {};  ///< a restart or flush invalidates the decision
  Clock::time_point retry_at{};           ///< when to try again if no lease may be granted yet
  /// This acquire waits only for the restart pause (the 2 s in which earlier holders reclaim
  /// their locks), and not until earlier leases would have expired.
  bool is_restart_pause = false;
  /// The server is known to have been restarted or flushed, rather than being new.
  bool is_after_restart_or_flush = false;
  /// Whether the caller must call write_granted_marker() once it has the lock. That marker stops
  /// holders from before a restart or flush from reclaiming their locks, so this flag stays false
  /// for RestartState::reclaim_time, even if this client may already lock.
  bool needs_granted_marker = false;
  std::shared_ptr<const ServerMetadata> metadata = {};  ///< the server metadata, if it was read
};

/// The server metadata as a response showed it to an acquire.
struct MetadataSighting {
  const ServerMetadata& metadata;
  std::uint64_t cas = 0;
  std::chrono::milliseconds lease{0};  ///< the acquire's lease duration
  std::uint64_t incarnation = 0;
};

/// The restart guard of one server.
///
/// A restart or flush erases the locks on a server while their leases are still running. The guard
/// therefore delays an acquire until an earlier lease of the same length would have expired. An
/// acquire that does not need the full guard still waits for the restart pause, the 2 s in which
/// earlier holders reclaim their locks.
///
/// A holder that can neither reclaim its lock nor report its lease is certain to be protected only
/// if that lease is no longer than `restart_window` (PROTOCOL.md, "Limits of safety").
///
/// Both waits start when any client first reached the server after the restart or flush. The state
/// estimates that moment as the time at which this process first saw the new server metadata, or as
/// the metadata's creation time if that is provably earlier. That time comes from memcached's
/// coarse clock, so the waits can end up to 5 s later for clients that arrive after the first one,
/// although the pause never blocks a client for more than 2 s.
///
/// The fencing epoch never decreases. No function allocates memory, except those that return
/// metadata.
class RestartState {
 public:
  /// `restart_window` is ClientOptions::restart_window.
  explicit RestartState(std::chrono::milliseconds restart_window)
      : restart_window_(restart_window) {}

  /// How long after a restart or flush no client writes `^granted`. A holder needs
  /// up to a second to notice that its lock is gone (lease/restart_watch.hpp), and then a few round
  /// trips to reclaim it.
  static constexpr std::chrono::milliseconds reclaim_time{1'500};
  /// The length of the restart pause, unless `restart_window` is shorter. It covers `reclaim_time`,
  /// and ensures that the next restart yields a higher fencing epoch (PROTOCOL.md, "Rules of
  /// fencing tokens").
  static constexpr std::chrono::milliseconds pause{2'000};

  /// Records the server's time, uptime and flush count. Must be called each time they are read.
  void note_reading(const ClockReading& reading);
  /// Records how many flushes the server has executed. The count is needed to recognize metadata
  /// that has survived a flush and needs a new id. Since 1.6.25, memcached may keep an item that
  /// was used just before `flush_all`, although it drops the locks.
  /// `reading` is the response that prompted the count. A late response cannot set the count back.
  void note_flush_count(std::uint64_t flushes, const ClockReading& reading, Clock::time_point now);
  /// Records that some client has been granted a lock since the metadata with this id was created,
  /// as shown by the item `^granted` (server/markers.hpp).
  void note_grant(std::uint64_t id);
  /// Records that the server has just returned this metadata.
  void note_metadata_seen(const ServerMetadata& metadata, Clock::time_point now);
  /// Records the server metadata that was read before `now`. If it shows that the server was
  /// restarted or flushed since the last call, returns how long the holders of the erased locks may
  /// still believe that they hold them.
  std::optional<std::chrono::milliseconds> observe(const MetadataSighting& found,
                                                   Clock::time_point now,
                                                   std::optional<std::int64_t> last_flush = {});
  /// Decides whether an acquire must wait after a restart or flush. The key may have had a holder
  /// whose lock was erased, and that holder's lease is assumed to be as long as `lease`.
  /// `max_reported_lease` can shorten the wait. It is the longest lease that any client reports
  /// having used before the restart or flush (server/markers.hpp). If it is unset, the longest
  /// lease in the server metadata is used instead.
  [[nodiscard]] Admission decide(RestartGuard guard, std::chrono::milliseconds lease,
                                 Clock::time_point now,
                                 std::optional<std::chrono::milliseconds> max_reported_lease = {});

  /// Whether the metadata can be accepted without further checks. That is so if it is unchanged
  /// since the last observe(), memcached has not restarted, and its longest lease covers the
  /// acquire's.
  [[nodiscard]] bool is_current(const MetadataSighting& found) const;

  /// Is called only if a new metadata id is needed.
  using RandomSource = std::uint64_t (*)();
  /// Returns new metadata, without a server list, for a server that has no metadata.
  /// `highest_peer_epoch` is the highest fencing epoch of the other servers. The new epoch is at
  /// least 2 higher, because a concurrent server list change may use `highest_peer_epoch` + 1. The
  /// new longest lease is at least `longest_known_lease`. `reading` must be current, and
  /// `created_at` is an upper bound on the server's current time.
  [[nodiscard]] ServerMetadata make_metadata(std::chrono::milliseconds longest_known_lease,
                                             const ClockReading& reading, std::int64_t created_at,
                                             std::uint64_t highest_peer_epoch,
                                             RandomSource random_source) const;
  /// Returns the metadata with its id, fencing epoch or longest lease corrected, or nullopt if it
  /// needs no correction.
  [[nodiscard]] std::optional<ServerMetadata> corrected_metadata(const MetadataSighting& found,
                                                                 RandomSource random_source) const;
  /// Whether observe() needs the time of the server's last flush to shorten a new client's
  /// wait. If so, the caller gets that time from Connection::read_last_flush(), after it
  /// has read the metadata.
  [[nodiscard]] bool needs_last_flush_time(const ServerMetadata& metadata) const;
  /// Whether the server returned old `metadata` to a request sent at `sent_at`, although this
  /// client had already seen its replacement by then. A restart or flush never brings old metadata
  /// back, so two different servers must be responding at this address.
  [[nodiscard]] bool is_superseded_metadata(const ServerMetadata& metadata,
                                            Clock::time_point sent_at) const;
  /// Whether the metadata was modified since it was last observed but still has the same id, which
  /// means that the server was not restarted or flushed. A different server list in such metadata
  /// can only be the result of a deliberate server list change.
  [[nodiscard]] bool was_modified_without_reset(std::uint64_t id, std::uint64_t cas) const {
    return id_ == id && cas > cas_;
  }
  /// Whether a restart may erase locks that their holders would reclaim. False if this client has
  /// used the server beyond a restart pause, and has never seen `^granted` there.
  [[nodiscard]] bool may_have_guarded_holders() const;

  /// The id of the server metadata that was seen last, or 0 if none was seen.
  [[nodiscard]] std::uint64_t id() const { return id_; }
  [[nodiscard]] bool has_seen_metadata() const { return id_ != 0; }
  /// Whether the metadata that was seen last has not been outdated by a known flush.
  [[nodiscard]] bool has_current_metadata() const {
    return has_seen_metadata() && !predates_last_flush(id_, flushes_);
  }
  /// Whether this client did not use the server before its last restart or flush.
  [[nodiscard]] bool is_new_client() const { return !used_earlier_generation_; }
  /// The fencing epoch in the server metadata that was seen last.
  [[nodiscard]] std::uint64_t fencing_epoch() const { return fencing_epoch_; }
  /// The longest lease that this client has used or has seen in the server metadata.
  [[nodiscard]] std::chrono::milliseconds longest_lease() const { return max_lease_; }
  [[nodiscard]] std::uint64_t flush_count() const { return flushes_; }
  /// The incarnation of the last reading that was checked for a flush, or 0.
  [[nodiscard]] std::uint64_t checked_incarnation() const { return checked_incarnation_; }
  /// The flush count that memcached reported in that reading.
  [[nodiscard]] std::uint64_t checked_flush_count() const { return checked_flush_count_; }

 private:
  [[nodiscard]] bool has_seen_newer_than(const MetadataSighting& found) const;
  void begin_cache_generation(std::uint64_t id, Clock::time_point now);
  void estimate_generation_start();
  [[nodiscard]] Clock::time_point restart_pause_end(std::chrono::milliseconds max_pause) const;

  std::chrono::milliseconds restart_window_;
  ClockReading last_clock_reading_;

  // The metadata that was seen last.
  std::uint64_t id_ = 0;
  std::uint64_t fencing_epoch_ = 0;
  std::uint64_t cas_ = 0;
  std::uint64_t incarnation_ = 0;
  std::int64_t created_at_ = 0;  // by the server's clock
  Clock::time_point metadata_first_seen_at_{};
  Clock::time_point metadata_last_seen_at_{};
  std::chrono::milliseconds max_lease_{0};

  // The last restart or flush.
  Clock::time_point generation_start_{};  // the latest time at which it can have happened
  // Another upper bound on that time, which the server's uptime gives a new client.
  Clock::time_point emptied_at_ = Clock::time_point::max();
  bool has_granted_lock_ = false;
  // The id that the server metadata had when this client last learned that a lock was granted.
  std::uint64_t metadata_id_at_last_grant_ = 0;
  // The longest lease that the restart or flush is known to have erased. Set when the first acquire
  // has finished waiting for those leases.
  std::optional<std::chrono::milliseconds> max_erased_lease_;

  // Earlier cache generations.
  bool used_earlier_generation_ = false;
  Clock::time_point previous_metadata_last_seen_at_{};
  std::chrono::milliseconds max_lease_before_restart_{0};
  std::array<std::uint64_t, 8> previous_metadata_ids_{};  // a ring buffer
  std::size_t previous_metadata_count_ = 0;

  // The last count of flushes.
  std::uint64_t flushes_ = 0;
  Clock::time_point flushes_counted_at_{};
  std::uint64_t checked_incarnation_ = 0;
  std::uint64_t checked_flush_count_ = 0;
};

}  // namespace memcachedlock::detail
