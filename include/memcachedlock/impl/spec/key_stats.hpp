// What this process remembers of a key: hints that steer requests and pauses. Keys may share their
// statistics, so correctness may depend only on the functions that take an `item`.
#pragma once

#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>

#include "../wire/record.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// How long holders lately kept a lock, and whether others wanted it. There is a fixed number of
/// these objects, chosen by a hash of the key, so a new key needs no memory and no mutex. Keys that
/// share one only get less suitable pauses.
class KeyStats {
 public:
  static KeyStats& of(const Key& key) { return of_hash(std::hash<std::string>{}(key.item())); }
  static KeyStats& of_hash(std::size_t key_hash);

  void note_hold(std::chrono::microseconds hold);
  /// Takes over the measurements of others, so that all processes learn from each holder.
  void learn(const HoldStatistics& hold);
  /// The statistics without the number of releases, which the record counts.
  [[nodiscard]] HoldStatistics hold() const;
  /// The statistics for a record that had `before`, after one more release.
  [[nodiscard]] HoldStatistics after_release(const HoldStatistics& before) const;
  /// Notes that another client holds the lock, with `waiters` entries in its queue.
  void note_contention(std::size_t waiters);
  /// Whether contention was seen within the last second.
  [[nodiscard]] bool contended() const;
  [[nodiscard]] std::size_t waiters() const;
  /// Mark the time in which a thread of this process requests the lock outside the local queue.
  void begin_request();
  void end_request();
  /// Whether such a request has begun within the last second, and has not ended.
  [[nodiscard]] bool has_request() const;
  /// Notes that the item (RoutedLock::item_hash()) was a lock's record when it was last read.
  void note_record(std::size_t item);
  void forget_record();
  /// Whether the item was a lock's record within the last second. Only then may a word be appended
  /// before the item is read, because the item may be another program's.
  [[nodiscard]] bool is_known_record(std::size_t item) const;
  /// Notes that the record had room for one more holder of this capacity; 0 means that it had no
  /// room.
  void note_room(std::size_t item, Capacity capacity);
  [[nodiscard]] bool had_room_for(std::size_t item, Capacity capacity) const;
  /// Notes how many holders and dead words the record had when it was last read.
  void note_length(const Record& found);
  /// Asks for a long pause, so that others can put off the expiry of the item.
  void note_near_expiry();
  /// Whether a record had 8 holders or more within the last second: see hot_key.hpp.
  [[nodiscard]] bool has_many_holders() const;
  /// How long an acquire should pause before its first request, so that others can shorten a log
  /// that is far too long; else 0. Each note leads to one pause at most.
  [[nodiscard]] std::chrono::microseconds take_compaction_delay();
  /// The server list by which this process last held the lock (LockSpec::list_hash).
  void note_holder(std::size_t list_hash);
  [[nodiscard]] bool was_held_by(std::size_t list_hash) const;

 private:
  std::atomic<std::int64_t> hold_us_{0};
  std::atomic<std::int64_t> deviation_us_{0};
  std::atomic<std::int64_t> contended_at_ns_{0};
  std::atomic<std::size_t> holder_{0};
  std::atomic<std::size_t> excess_{0};  // dead words, in multiples of those allowed
  std::atomic<std::int64_t> many_holders_at_ns_{0};
  std::atomic<std::uint32_t> waiters_{0};
  std::atomic<std::int64_t> requested_at_ns_{0};
  // Each with a hash of the item that it is about.
  std::atomic<std::uint64_t> room_for_{0};
  std::atomic<std::uint64_t> known_{0};
};

}  // namespace memcachedlock::detail
