// ServerClock: expiry times that are not too early, even if the server was stopped for a while.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <ctime>

#include "../platform/atfork_mutex.hpp"
#include "../platform/clock.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// What `stats` reports about a server's clock. memcached counts whole seconds from its start and
/// updates that count once a second, so a reading is up to 2 s old. After a stop (SIGSTOP, a pause
/// of its machine) it may serve requests by a clock that is behind by the length of the stop.
struct ClockReading {
  std::int64_t time = 0;    ///< seconds; absolute expiry times refer to this clock
  std::int64_t uptime = 0;  ///< seconds; shows a restart, with `time` and `pid`
  std::int64_t pid = 0;
  std::uint64_t flushes = 0;               ///< how often `flush_all` was called since its start
  std::uint64_t legacy_fencing_epoch = 0;  ///< LegacyEpochItem::fencing_epoch, if it was read too
  Clock::time_point sent_at{};             ///< before the request was sent
  Clock::time_point received_at{};         ///< after the answer had come
  std::chrono::system_clock::time_point wall{};  ///< the same time by this host's wall clock

  /// Returns a number for this start of the server, the same for all clients. It rises with each
  /// start: by the second and, within one second, by the process id. It counts nanoseconds, so that
  /// it looks like a time.
  [[nodiscard]] std::uint64_t incarnation() const noexcept;
  /// Returns such a number for the moment of the reading. No later reading has a lower one, even
  /// after a restart. In a container memcached is process 1 each time. If it starts twice within a
  /// second, this host's wall clock tells the two starts apart.
  [[nodiscard]] std::uint64_t time_based_epoch() const noexcept;
};

/// How long a record that is written must last.
struct Lifetime {
  std::string_view holder;             ///< the acquisition id whose lease begins; may be empty
  std::chrono::milliseconds lease{0};  ///< length of that lease
  std::chrono::milliseconds item{0};   ///< shortest lifetime of the item
};

/// A TTL counts from what the server's clock shows, so a stop would shorten it. An absolute expiry
/// counts from the start of the server instead. It is computed from the highest reading of the last
/// two minutes, because a clock that stood still only reads too low.
///
/// Thread safe.
class ServerClock {
 public:
  /// Whether another reading is due. Besides, each new connection needs one before it stores
  /// anything, because the server may have restarted.
  [[nodiscard]] bool needs_reading(Clock::time_point now) const {
    return now >= next_reading_.load(std::memory_order_acquire);
  }
  /// Adds a reading. Returns whether it was due, or the first of this start of the server.
  bool add(const ClockReading& reading);

  /// Returns the expiry for an item that is sent now and must live at least as long as `lease`.
  [[nodiscard]] std::time_t expiry(std::chrono::milliseconds lease) const;
  /// Returns END for a lease that begins now; 0 if the server takes no absolute times any more.
  [[nodiscard]] std::int64_t end_of(std::chrono::milliseconds lease) const;
  /// Puts the end of the lease and the expiry of the item into the record. Returns the expiry.
  std::time_t set_end_and_expiry(Record& record, const Lifetime& lifetime) const;
  /// About how long a lease with this END still runs; 0 if it is over.
  [[nodiscard]] std::chrono::seconds time_left(std::int64_t end) const;

  /// Whether an expiry time has passed, as far as is known without a request.
  [[nodiscard]] bool seems_expired(std::int64_t expiry) const;

  /// Returns the latest time that the server's clock may show now, in seconds.
  [[nodiscard]] std::int64_t latest_time() const;

  /// Returns the time since 1970 by this host's wall clock. If that is more than 5 s off, returns
  /// the server's time, which is accurate to a few seconds.
  [[nodiscard]] std::chrono::milliseconds wall_clock_now() const;

  /// The longest time that an item outlives its lease, besides what with_clock_drift() adds.
  static constexpr std::chrono::seconds max_rounding{15};

 private:
  using Offset = std::chrono::nanoseconds;  // the server's clock minus ours

  ClockReading last_ MCL_GUARDED_BY(atfork_mutex);
  Clock::time_point sent_at_ MCL_GUARDED_BY(atfork_mutex) = Clock::time_point::min();
  Offset before_ MCL_GUARDED_BY(atfork_mutex){0};
  Offset latest_ MCL_GUARDED_BY(atfork_mutex){0};
  Clock::time_point latest_since_ MCL_GUARDED_BY(atfork_mutex){};
  // These two are written in this order, so that a thread that sees the second also sees the first.
  // An expiry is computed only for a connection that has read the clock.
  std::atomic<Offset> offset_{};
  std::atomic<Clock::time_point> next_reading_{Clock::time_point::min()};
};

}  // namespace memcachedlock::detail
