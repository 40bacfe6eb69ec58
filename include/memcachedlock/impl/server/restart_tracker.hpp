// RestartTracker: whether a server has lost its memory, and which acquires must wait after that. An
// epoch lasts from one such loss, by a restart or a flush, to the next.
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

/// Whether a lease may be granted, by the restart guard and the server's item.
struct Admission {
  bool is_admitted = false;
  std::uint64_t fencing_epoch = 0;        ///< the first part of the fencing token
  CacheGeneration cache_generation = {};  ///< for which this was decided
  Clock::time_point retry_at{};           ///< if not `is_admitted`: when the guard opens
  bool is_restart_pause = false;  ///< if not `is_admitted`: only the pause blocks this acquire
  bool is_after_loss = false;     ///< the server has surely lost its memory, and is not just new
  /// A grant needs write_granted_marker(). That is left out if a client does not keep to the whole
  /// pause, because it would come before all holders.
  bool needs_marker = false;
  std::shared_ptr<const ServerMetadata> metadata = {};  ///< the server's item, if it was read
};

/// The restart guard of one server.
///
/// A server that loses its memory loses the locks in it, whose leases still run. The guard
/// therefore keeps an acquire waiting until a lease like its own has ended. An acquire without a
/// guard still pauses, so that holders can write their entries again.
///
/// Both count from when a client first reached the server in the new epoch. That was when this
/// process first saw the server's item, unless the item's age proves an earlier time. A forked
/// child knows the epochs of its parent.
///
/// Thread safe. Makes no requests. The number never falls.
class RestartTracker {
 public:
  /// `least` is ClientOptions::restart_window.
  explicit RestartTracker(std::chrono::milliseconds least) : least_window_(least) {}

  /// A holder needs up to a second to notice a loss of memory (lease/restart_watch.hpp), and then
  /// some round trips.
  static constexpr std::chrono::milliseconds pause{1'500};
  /// A server that is first used this long after its start and its last flush counts as new.
  static constexpr std::chrono::seconds long_uptime{60};
  /// Must be called with each reading of the server's clock.
  void note_reading(const ClockReading& reading);
  /// Notes the number of flushes that the server has carried out, and the longest lease of clients
  /// of earlier versions. Since 1.6.25, memcached may keep an item that is read during `flush_all`,
  /// and drop the locks. So an item from before a flush is made anew.
  void note_flushes(std::uint64_t flushes, std::chrono::milliseconds lease);
  /// Whether an item was made before the last of `flushes` flushes.
  [[nodiscard]] static bool is_before(const ServerMetadata& metadata,
                                      std::uint64_t flushes) noexcept;
  /// Whether an item is the one that was seen last, in the same start of the server, and allows a
  /// lease of this length. `cas` is its CAS id.
  [[nodiscard]] bool is_current(const ServerMetadata& metadata, std::uint64_t cas,
                                std::chrono::milliseconds lease, std::uint64_t incarnation);
  /// Returns a new item for a server that has none, still without a server list. Its number is at
  /// least 2 above `seen`, the highest of the other servers, because a move may use the number
  /// between. Its longest lease is no shorter than `longest`. `reading` must be current.
  /// `created_at` is the latest time that the server's clock may show.
  [[nodiscard]] ServerMetadata make_metadata(std::chrono::milliseconds longest,
                                             const ClockReading& reading, std::int64_t created_at,
                                             std::uint64_t seen) const;
  /// Returns the item with the necessary corrections, or nothing if it needs none.
  [[nodiscard]] std::optional<ServerMetadata> corrected(const ServerMetadata& found,
                                                        std::uint64_t cas,
                                                        std::chrono::milliseconds lease,
                                                        std::uint64_t incarnation) const;
  /// Notes the item that was found. If the server has lost its locks since the last call, returns
  /// how long their leases may still run.
  std::optional<std::chrono::milliseconds> observe(const ServerMetadata& found, std::uint64_t cas,
                                                   std::chrono::milliseconds lease,
                                                   std::uint64_t incarnation, Clock::time_point now,
                                                   std::int64_t last_flush = 0);
  /// Whether the pause depends on Connection::read_last_flush(), which must be read after the item.
  [[nodiscard]] bool needs_last_flush(const ServerMetadata& found) const;
  /// Whether the item of an earlier epoch has come back. `sent_at` is when it was requested. No
  /// restart brings an item back, so two servers must have answered.
  [[nodiscard]] bool has_reappeared(const ServerMetadata& found, Clock::time_point sent_at) const;
  /// Whether the item was written since it was last seen, but never lost. Its server list has then
  /// changed only by moves.
  [[nodiscard]] bool was_never_lost(std::uint64_t id, std::uint64_t cas) const;
  /// Decides whether an acquire must wait. The last holder of its key may have had the same
  /// `lease`. For `earlier_lease` see markers.hpp; without it, any lease in the item may be
  /// earlier.
  [[nodiscard]] Admission decide(RestartGuard guard, std::chrono::milliseconds lease,
                                 Clock::time_point now,
                                 std::optional<std::chrono::milliseconds> earlier_lease = {});
  /// Notes that the server with this item has the memo of write_granted_marker() (markers.hpp).
  void note_grant(std::uint64_t id);
  /// Notes that the server has shown this item just now.
  void note_seen(const ServerMetadata& metadata);

  [[nodiscard]] bool has_seen_metadata() const { return id() != 0; }
  /// The number of the epoch that was seen last, for fencing tokens.
  [[nodiscard]] std::uint64_t fencing_epoch() const { return known().fencing_epoch; }
  /// The id of that epoch's item; 0 if none was seen.
  [[nodiscard]] std::uint64_t id() const;
  /// The longest lease that was seen or used so far.
  [[nodiscard]] std::chrono::milliseconds longest_lease() const { return known().max_lease; }

 private:
  struct Known {
    [[nodiscard]] bool is_later_than(const ServerMetadata& metadata, std::uint64_t its_cas,
                                     std::uint64_t its_incarnation) const;

    std::uint64_t id = 0;             // of the server's item; 0: none was seen yet
    std::uint64_t fencing_epoch = 0;  // the highest one seen
    std::uint64_t cas = 0;            // CAS id of the item
    std::uint64_t incarnation = 0;    // ClockReading::incarnation() of the server
    std::int64_t created_at = 0;      // when the item was made, by the server's clock
    Clock::time_point first_seen{};
    Clock::time_point began{};               // the latest time at which the epoch may have begun
    Clock::time_point last_before{};         // when the epoch before was last seen
    std::chrono::milliseconds earlier{0};    // the longest lease that is known from before
    std::chrono::milliseconds max_lease{0};  // the longest one seen or used so far
    bool follows_another = false;            // an earlier epoch was known
    bool expects_holders = false;            // holders from before this epoch may return
    bool has_granted = false;                // the server has the memo of write_granted_marker()
    // Once the guard has opened for an acquire: the longest lease that may be from before.
    std::optional<std::chrono::milliseconds> longest_guarded;
    std::uint64_t flushes = 0;              // how many flushes the server has carried out
    std::array<std::uint64_t, 8> former{};  // the last ids before this one
    std::size_t replaced = 0;               // how many ids came before this one
  };

  Known known() const;
  void begin_cache_generation(std::uint64_t id, Clock::time_point now) MCL_REQUIRES(atfork_mutex);
  void estimate_generation_start() MCL_REQUIRES(atfork_mutex);
  [[nodiscard]] Clock::time_point end_of_pause(std::chrono::milliseconds limit) const
      MCL_REQUIRES(atfork_mutex);

  const std::chrono::milliseconds least_window_;
  // When the known epoch was last seen.
  Clock::time_point last_seen_ MCL_GUARDED_BY(atfork_mutex){};
  std::uint64_t granted_in_ MCL_GUARDED_BY(atfork_mutex) = 0;  // the id of an item
  ClockReading reading_ MCL_GUARDED_BY(atfork_mutex);          // the latest one
  Known known_ MCL_GUARDED_BY(atfork_mutex);
};

}  // namespace memcachedlock::detail
