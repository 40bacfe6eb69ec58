// RestartTracker: whether a server has lost its memory, and which acquires must wait after that. An
// epoch lasts from one such loss, by a restart or a flush, to the next.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>

#include "../platform/clock.hpp"
#include "../platform/kept_over_fork.hpp"
#include "../wire/server_item.hpp"
#include "memcachedlock/options.hpp"
#include "server_clock.hpp"

namespace memcachedlock::detail {

/// Whether a lease may be granted, by the restart guard and the server's item.
struct Admission {
  bool open = false;
  std::uint64_t epoch = 0;       ///< the first part of the fencing token
  std::uint64_t start = 0;       ///< ClockReading::start_number() of the server
  Clock::time_point retry_at{};  ///< if not `open`: when the guard opens
  bool is_pause = false;         ///< if not `open`: the server is only too young
  /// A grant needs note_granted(). That is left out if a client does not keep to the whole pause,
  /// because it would come before all holders.
  bool needs_memo = false;
  std::shared_ptr<const ServerItem> item = {};  ///< the server's item, if it was read
};

/// The restart guard of one server.
///
/// A server that loses its memory loses the locks in it, whose leases still run. The guard
/// therefore keeps acquires waiting until those leases have ended. It counts from when the new
/// epoch's item was made, by the server's clock. If the previous epoch was still seen after that,
/// it counts from when this process first saw the new one. A forked child knows the epochs of its
/// parent.
///
/// An acquire without a guard still pauses at a server that has just started, so that holders can
/// write their entries again.
///
/// Thread safe. Makes no requests. The number never falls. Once open, the guard stays open until
/// the next epoch.
class RestartTracker {
 public:
  /// `least` is ClientOptions::restart_window.
  explicit RestartTracker(std::chrono::milliseconds least) : least_window_(least) {}

  /// The pause counts from the start of the server. A holder needs up to a second to notice that a
  /// host without power is back (lease/restart_watch.hpp), and then some round trips.
  static constexpr std::chrono::milliseconds pause{1'500};
  /// Must be called with each reading of the server's clock.
  void note_uptime(const ClockReading& reading);
  /// Notes the number of flushes that the server has carried out, and the longest lease of clients
  /// of earlier versions. Since 1.6.25, memcached may keep an item that is read during `flush_all`,
  /// and drop the locks. So an item from before a flush is made anew.
  void note_flushes(std::uint64_t flushes, std::chrono::milliseconds lease);
  /// Whether an item was made before the last of `flushes` flushes.
  [[nodiscard]] static bool is_before(const ServerItem& item, std::uint64_t flushes) noexcept;
  /// Whether an item is the one that was seen last, in the same start of the server, and allows a
  /// lease of this length. `cas` is its CAS id.
  [[nodiscard]] bool is_current(const ServerItem& item, std::uint64_t cas,
                                std::chrono::milliseconds lease, std::uint64_t start);
  /// Returns a new item for a server that has none, still without a server list. Its number is at
  /// least 2 above `seen`, the highest of the other servers, because a move may use the number
  /// between. Its longest lease is no shorter than `longest`. `reading` must be current. `made` is
  /// the latest time that the server's clock may show.
  [[nodiscard]] ServerItem make_item(std::chrono::milliseconds longest, const ClockReading& reading,
                                     std::int64_t made, std::uint64_t seen) const;
  /// Returns the item with the necessary corrections, or nothing if it needs none.
  [[nodiscard]] std::optional<ServerItem> corrected(const ServerItem& found, std::uint64_t cas,
                                                    std::chrono::milliseconds lease,
                                                    std::uint64_t start) const;
  /// Notes the item that was found. If the server has lost its locks since the last call, returns
  /// how long their leases may still run.
  std::optional<std::chrono::milliseconds> observe(const ServerItem& found, std::uint64_t cas,
                                                   std::chrono::milliseconds lease,
                                                   std::uint64_t start, Clock::time_point now);
  /// Whether the item of an earlier epoch has come back. `sent_at` is when it was requested. No
  /// restart brings an item back, so two servers must have answered.
  [[nodiscard]] bool has_come_back(const ServerItem& found, Clock::time_point sent_at) const;
  /// Whether the item was written since it was last seen, but never lost. Its server list has then
  /// changed only by moves.
  [[nodiscard]] bool was_never_lost(std::uint64_t id, std::uint64_t cas) const;
  /// What the server can tell to shorten the guard.
  struct Evidence {
    /// The earliest time that its clock may show, read after the epoch was first seen.
    std::optional<std::int64_t> time = {};
    /// See earlier_lease() in memos.hpp. Without it, all leases in the item count.
    std::optional<std::chrono::milliseconds> earlier_lease = {};
  };
  /// Decides whether an acquire must wait. The last holder of its key may have had the same
  /// `lease`.
  [[nodiscard]] Admission decide(RestartGuard guard, std::chrono::milliseconds lease,
                                 Clock::time_point now, const Evidence& evidence);
  /// Notes that the server with this item has the memo of note_granted() (memos.hpp).
  void note_grant(std::uint64_t id);
  /// Notes that the server has shown this item just now.
  void note_seen(const ServerItem& item);

  [[nodiscard]] bool knows_any() const;
  /// The number of the epoch that was seen last, for fencing tokens.
  [[nodiscard]] std::uint64_t number() const;
  /// The id of that epoch's item; 0 if none was seen.
  [[nodiscard]] std::uint64_t id() const;
  /// The longest lease that was seen or used so far.
  [[nodiscard]] std::chrono::milliseconds longest_lease() const { return known().max_lease; }

 private:
  struct Known {
    std::uint64_t id = 0;      // of the server's item; 0: none was seen yet
    std::uint64_t number = 0;  // the highest one seen
    std::uint64_t cas = 0;     // CAS id of the item
    std::uint64_t start = 0;   // ClockReading::start_number() of the server
    std::int64_t made = 0;     // when the item was made, by the server's clock
    Clock::time_point first_seen{};
    Clock::time_point young_until{};         // the end of the pause, as it was known then
    Clock::time_point last_before{};         // when the epoch before was last seen
    std::chrono::milliseconds earlier{0};    // the longest lease that is known from before
    std::chrono::milliseconds max_lease{0};  // the longest one seen or used so far
    bool follows_another = false;            // an earlier epoch was known
    bool waited_out = false;                 // the leases from before this epoch have ended
    std::uint64_t flushes = 0;               // how many flushes the server has carried out
    std::array<std::uint64_t, 8> former{};   // the last ids before this one
    std::size_t replaced = 0;                // how many ids came before this one
  };

  Known known() const;
  [[nodiscard]] Clock::time_point end_of_guard(std::chrono::milliseconds lease,
                                               Clock::time_point now,
                                               const Evidence& evidence) const
      MCL_REQUIRES(kept_over_fork);

  const std::chrono::milliseconds least_window_;
  // When the known epoch was last seen.
  Clock::time_point last_seen_ MCL_GUARDED_BY(kept_over_fork){};
  std::uint64_t granted_in_ MCL_GUARDED_BY(kept_over_fork) = 0;  // the id of an item
  std::uint64_t paused_start_ MCL_GUARDED_BY(kept_over_fork) = 0;
  Clock::time_point paused_until_ MCL_GUARDED_BY(kept_over_fork){};
  Known known_ MCL_GUARDED_BY(kept_over_fork);
};

}  // namespace memcachedlock::detail
