// RestartTracker: whether a server has lost its memory, and which acquires must wait after that. An
// epoch lasts from one such loss, by a restart or a flush, to the next.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>

#include "memcachedlock/options.hpp"
#include "platform/clock.hpp"
#include "platform/kept_over_fork.hpp"
#include "server/server_clock.hpp"
#include "wire/server_item.hpp"

namespace memcachedlock::detail {

/// Whether a lease may be granted, by the restart guard and the server's item.
struct Admission {
  bool open = false;
  std::uint64_t epoch = 0;                      ///< the first part of the fencing token
  std::uint64_t start = 0;                      ///< ClockReading::start_number() of the server
  Clock::time_point retry_at{};                 ///< if not `open`: when the guard opens
  std::shared_ptr<const ServerItem> item = {};  ///< the server's item, if it was read
};

/// The restart guard of one server.
///
/// A server that loses its memory loses the locks in it, whose leases still run. The guard
/// therefore keeps acquires waiting until those leases have ended. It counts from when this process
/// first saw the new epoch, on the process's own clock, so no other host's clock matters. A strict
/// acquire may also go by the age of the item on the server's clock. That age is ignored if the
/// previous epoch was still seen after the item was made. A forked child knows the epochs of its
/// parent.
///
/// Thread safe. Makes no requests. The number never falls. Once open, the guard stays open until
/// the next epoch.
class RestartTracker {
 public:
  /// `least` is ClientOptions::restart_window.
  explicit RestartTracker(std::chrono::milliseconds least) : least_window_(least) {}

  /// Notes the number of flushes that the server has carried out, and the longest lease of clients
  /// of earlier versions. Since 1.6.25, memcached may keep an item that is read during `flush_all`,
  /// and drop the locks. So an item from before a flush is made anew.
  void note_flushes(std::uint64_t flushes, std::chrono::milliseconds lease);
  /// Whether an item was made before the last of `flushes` flushes.
  [[nodiscard]] static bool is_before(const ServerItem& item, std::uint64_t flushes) noexcept;
  /// Whether an item is the one that was seen last, in the same start of the server, and allows a
  /// lease of this length. `cas` is its CAS id.
  [[nodiscard]] bool is_current(const ServerItem& item, std::uint64_t cas,
                                std::chrono::milliseconds lease, std::uint64_t start) const;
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
  /// Decides whether an acquire must wait. `time` is the earliest time that the server's clock may
  /// show. It is missing if the clock was not read since the epoch was first seen.
  [[nodiscard]] Admission decide(RestartGuard guard, Clock::time_point now,
                                 std::optional<std::int64_t> time);

  [[nodiscard]] bool knows_any() const;
  /// The number of the epoch that was seen last, for fencing tokens.
  [[nodiscard]] std::uint64_t number() const;
  /// The id of that epoch's item; 0 if none was seen.
  [[nodiscard]] std::uint64_t id() const;
  /// Whether `found` is the item of the epoch that was seen last, and that was seen before `time`.
  [[nodiscard]] bool has_kept_memory_since(const ServerItem* found, Clock::time_point time) const;

 private:
  struct Known {
    std::uint64_t id = 0;      // of the server's item; 0: none was seen yet
    std::uint64_t number = 0;  // the highest one seen
    std::uint64_t cas = 0;     // CAS id of the item
    std::uint64_t start = 0;   // ClockReading::start_number() of the server
    std::int64_t made = 0;     // when the item was made, by the server's clock
    Clock::time_point first_seen{};
    Clock::time_point last_before{};         // when the epoch before was last seen
    std::chrono::milliseconds window{0};     // how long the guard waits after `first_seen`
    std::chrono::milliseconds max_lease{0};  // the longest one seen or used so far
    bool follows_another = false;            // an earlier epoch was known
    bool waited_out = false;                 // the leases from before this epoch have ended
    std::uint64_t flushes = 0;               // how many flushes the server has carried out
    std::array<std::uint64_t, 8> former{};   // the last ids before this one
    std::size_t replaced = 0;                // how many ids came before this one
  };

  Known known() const;
  const std::chrono::milliseconds least_window_;
  // When the known epoch was last seen.
  mutable Clock::time_point last_seen_ MCL_GUARDED_BY(kept_over_fork){};
  Known known_ MCL_GUARDED_BY(kept_over_fork);
};

}  // namespace memcachedlock::detail
