// Tracks whether a server was restarted or flushed, and which acquires must wait afterward. A cache
// generation lasts from one restart or flush to the next.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>

#include "../connection/server_clock.hpp"
#include "../connection/snapshot.hpp"
#include "../platform/atfork_mutex.hpp"
#include "../platform/clock.hpp"
#include "../wire/server_metadata.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// The restart guard's decision on whether a lease may be granted now.
struct Admission {
  bool is_admitted = false;
  std::uint64_t fencing_epoch = 0;        ///< the first part of the fencing token
  CacheGeneration cache_generation = {};  ///< the generation to which the decision applies
  Clock::time_point retry_at{};           ///< if not admitted, when the wait ends
  /// Only the restart pause, and not the full guard, applies to this acquire.
  bool is_restart_pause = false;
  /// The server is known to have been restarted or flushed, rather than being new.
  bool is_after_loss = false;
  /// Whether a grant must call write_granted_marker(). False for a client that is admitted before
  /// the full restart pause has elapsed, because its marker would stop holders that are still
  /// reclaiming their locks.
  bool needs_marker = false;
  std::shared_ptr<const ServerMetadata> metadata = {};  ///< the server metadata, if it was read
};

/// The restart guard of one server.
///
/// A restart or flush erases the records on a server while their leases are still running. The
/// guard therefore delays an acquire until an earlier lease of the same length would have expired.
/// An acquire that does not need the full guard still waits for the restart pause, during which
/// holders reclaim their locks.
///
/// Both waits count from when any client first reached the server in the new cache generation. That
/// is taken to be when this process first saw the server metadata, unless the metadata's age proves
/// an earlier time. A forked child inherits its parent's knowledge.
///
/// Thread-safe, and sends no requests. The fencing epoch never decreases.
class RestartTracker {
 public:
  /// `restart_window` is ClientOptions::restart_window.
  explicit RestartTracker(std::chrono::milliseconds restart_window)
      : least_window_(restart_window) {}

  /// The restart pause. A holder needs up to a second to notice a restart or flush
  /// (lease/restart_watch.hpp), and then a few round trips to reclaim its lock.
  static constexpr std::chrono::milliseconds pause{1'500};
  /// A server that is first used this long after its start and its last flush counts as new.
  static constexpr std::chrono::seconds long_uptime{60};
  /// Must be called with each reading of the server's clock.
  void note_reading(const ClockReading& reading);
  /// Records how many flushes the server has executed, and the longest lease of clients that run
  /// earlier library versions. Since 1.6.25, memcached may keep an item that is read during
  /// `flush_all` while it drops the locks, so metadata that predates a flush must be recreated.
  void note_flushes(std::uint64_t flushes, std::chrono::milliseconds lease);
  /// Whether `metadata` was created before the last of `flushes` flushes.
  [[nodiscard]] static bool is_before(const ServerMetadata& metadata,
                                      std::uint64_t flushes) noexcept;
  /// Whether `metadata`, with the CAS id `cas`, is unchanged since it was last observed, comes from
  /// the same incarnation, and already covers a lease of this length.
  [[nodiscard]] bool is_current(const ServerMetadata& metadata, std::uint64_t cas,
                                std::chrono::milliseconds lease, std::uint64_t incarnation);
  /// Returns new metadata, without a server list, for a server that has none. Its fencing epoch is
  /// at least 2 above `highest_peer_epoch`, the highest epoch of the other servers, because a
  /// server list change may use the value in between. Its longest lease is at least `longest`.
  /// `reading` must be current, and `created_at` is an upper bound on the server's current time.
  [[nodiscard]] ServerMetadata make_metadata(std::chrono::milliseconds longest,
                                             const ClockReading& reading, std::int64_t created_at,
                                             std::uint64_t highest_peer_epoch) const;
  /// Returns `found` with its id, fencing epoch or longest lease corrected, or nullopt if it needs
  /// no correction.
  [[nodiscard]] std::optional<ServerMetadata> corrected(const ServerMetadata& found,
                                                        std::uint64_t cas,
                                                        std::chrono::milliseconds lease,
                                                        std::uint64_t incarnation) const;
  /// Records the metadata that was read. If the server was restarted or flushed since the last
  /// call, returns how long the leases of the lost locks may still run.
  std::optional<std::chrono::milliseconds> observe(const ServerMetadata& found, std::uint64_t cas,
                                                   std::chrono::milliseconds lease,
                                                   std::uint64_t incarnation, Clock::time_point now,
                                                   std::int64_t last_flush = 0);
  /// Whether the restart pause depends on Connection::read_last_flush(), which must be called after
  /// the metadata was read.
  [[nodiscard]] bool needs_last_flush(const ServerMetadata& found) const;
  /// Whether `found`, requested at `sent_at`, is the metadata of an earlier cache generation. A
  /// restart never brings old metadata back, so two different servers must be responding at this
  /// address.
  [[nodiscard]] bool has_reappeared(const ServerMetadata& found, Clock::time_point sent_at) const;
  /// Whether the metadata was modified since it was last observed but still has the same id. In
  /// that case only regular server list changes can have altered its list.
  [[nodiscard]] bool was_never_lost(std::uint64_t id, std::uint64_t cas) const;
  /// Decides whether an acquire must wait, assuming that the key's last holder may have had the
  /// same `lease`. `earlier_lease` is the result of earlier_lease() in markers.hpp. Without it,
  /// even the longest lease in the metadata may date from before this cache generation.
  [[nodiscard]] Admission decide(RestartGuard guard, std::chrono::milliseconds lease,
                                 Clock::time_point now,
                                 std::optional<std::chrono::milliseconds> earlier_lease = {});
  /// Records that the granted marker (markers.hpp) exists for the metadata with this id.
  void note_grant(std::uint64_t id);
  /// Records that the server has just returned this metadata.
  void note_seen(const ServerMetadata& metadata);

  [[nodiscard]] bool has_seen_metadata() const { return id() != 0; }
  /// The fencing epoch of the cache generation that was seen last.
  [[nodiscard]] std::uint64_t fencing_epoch() const { return known().fencing_epoch; }
  /// The id of the server metadata that was seen last, or 0 if none was seen.
  [[nodiscard]] std::uint64_t id() const;
  /// The longest lease that was seen or used so far.
  [[nodiscard]] std::chrono::milliseconds longest_lease() const { return known().max_lease; }

 private:
  struct Known {
    [[nodiscard]] bool is_later_than(const ServerMetadata& metadata, std::uint64_t its_cas,
                                     std::uint64_t its_incarnation) const;

    std::uint64_t id = 0;             // of the server metadata, or 0 if none was seen yet
    std::uint64_t fencing_epoch = 0;  // the highest one seen
    std::uint64_t cas = 0;            // the CAS id of the metadata
    std::uint64_t incarnation = 0;    // ClockReading::incarnation() of the server
    std::int64_t created_at = 0;      // when the metadata was created, by the server's clock
    Clock::time_point first_seen{};
    Clock::time_point began{};               // upper bound on the start of this generation
    Clock::time_point previous_last_seen{};  // when the previous generation was last seen
    std::chrono::milliseconds max_earlier_lease{
        0};                                  // the longest lease known from earlier generations
    std::chrono::milliseconds max_lease{0};  // the longest one seen or used so far
    bool follows_known_generation = false;   // an earlier generation was seen after its pause
    bool expects_holders = false;            // earlier holders may reclaim their locks
    bool has_granted = false;                // the granted marker exists for this generation
    // The longest lease that may predate this generation. Set when the guard first admits an
    // acquire.
    std::optional<std::chrono::milliseconds> longest_guarded;
    std::uint64_t flushes = 0;                    // how many flushes the server has carried out
    std::array<std::uint64_t, 8> previous_ids{};  // ring buffer of the most recent earlier ids
    std::size_t previous_id_count = 0;            // how many ids came before this one
  };

  Known known() const;
  void begin_cache_generation(std::uint64_t id, Clock::time_point now) MCL_REQUIRES(atfork_mutex);
  void estimate_generation_start() MCL_REQUIRES(atfork_mutex);
  [[nodiscard]] Clock::time_point end_of_pause(std::chrono::milliseconds limit) const
      MCL_REQUIRES(atfork_mutex);

  const std::chrono::milliseconds least_window_;
  // When the current cache generation was last seen.
  Clock::time_point last_seen_ MCL_GUARDED_BY(atfork_mutex){};
  // The id of the metadata for which the granted marker was last seen.
  std::uint64_t granted_in_ MCL_GUARDED_BY(atfork_mutex) = 0;
  ClockReading reading_ MCL_GUARDED_BY(atfork_mutex);  // the latest reading
  Known known_ MCL_GUARDED_BY(atfork_mutex);
};

}  // namespace memcachedlock::detail
