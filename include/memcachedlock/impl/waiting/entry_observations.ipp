#include "entry_observations.hpp"

#include <algorithm>
#include <optional>
#include <span>
#include <unordered_map>

#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "../spec/lifetimes.hpp"

namespace memcachedlock::detail {

namespace {

struct EntryObservation {
  std::string acquisition_id = "-";
  std::uint64_t count = 0;
  bool is_holder = false;
  Clock::time_point since{};
};

struct RecordObservation {
  std::vector<EntryObservation> entries;  ///< In the same order as in the record.
  std::string holder;
  /// When the first holder was first seen. Reset once its long hold has been reported.
  std::optional<Clock::time_point> holder_since;
  Clock::time_point contended_since{};
  Clock::time_point observed_at{};
};

struct EntryObservations {
  static EntryObservations& instance() {
    static constinit PerProcessForever<EntryObservations> observations;
    return observations.get();
  }

  /// Returns the observations for `lock`. If the map has grown large, first evicts the keys that
  /// have not been polled recently.
  RecordObservation& of(const RoutedLock& lock, Clock::time_point now) MCL_REQUIRES(mutex) {
    if (by_item.size() >= eviction_threshold) {
      std::erase_if(by_item, [&](const auto& item) {
        return item.second.observed_at + 4 * confirmation_grace < now;
      });
      eviction_threshold = std::max(eviction_threshold, 2 * by_item.size());
    }
    return by_item[lock.item_hash()];
  }

  Mutex mutex;
  std::size_t eviction_threshold MCL_GUARDED_BY(mutex) = 1'000;
  /// Indexed by a hash of the item name. A collision is harmless, because the holders of two locks
  /// have different acquisition ids, so the locks only restart each other's timers.
  std::unordered_map<std::size_t, RecordObservation> by_item MCL_GUARDED_BY(mutex);
};

}  // namespace

std::chrono::milliseconds confirmation_timeout(const Entry& entry) {
  return std::clamp(entry.lease, confirmation_grace / 10, confirmation_grace);
}

std::vector<Clock::time_point> observe_entries(const RoutedLock& lock, const Record& found,
                                               Clock::time_point now) {
  std::vector since(found.entries.size(), now);
  if (found.entries.empty()) return since;
  const auto holders = std::span(found.entries).first(found.holders());
  const auto unconfirmed_holder = std::ranges::find(holders, false, &Entry::confirmed);
  const bool tracks_waiters = unconfirmed_holder != holders.end();
  const std::size_t tracked_count = tracks_waiters ? found.entries.size() : holders.size();

  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  RecordObservation& last = observations.of(lock, now);
  // A long gap since our last poll suggests that this process or the server was stalled. The
  // waiters may then have had no chance to show that they are alive, so restart their timers.
  if (tracks_waiters && now - last.observed_at > confirmation_timeout(*unconfirmed_holder) / 2)
    std::erase_if(last.entries,
                  [](const EntryObservation& seen_before) { return !seen_before.is_holder; });

  // An active waiter polls more often than this, so a longer gap means that contention had ended.
  constexpr std::chrono::seconds contention_gap{2};
  if (now - last.observed_at >= contention_gap) last.contended_since = now;

  const bool has_same_holder =
      !last.entries.empty() && holders.front().has_id(last.entries.front().acquisition_id);
  if (!has_same_holder) last.holder_since = now;

  auto unmatched = last.entries.begin();
  for (std::size_t index = 0; index < tracked_count; ++index) {
    const Entry& entry = found.entries[index];
    const bool is_holder = index < holders.size();
    const auto previous =
        std::find_if(unmatched, last.entries.end(), [&](const EntryObservation& seen_before) {
          return entry.has_id(seen_before.acquisition_id);
        });
    if (previous != last.entries.end()) {
      if (previous->count == entry.count && previous->is_holder == is_holder)
        since[index] = previous->since;
      unmatched = previous + 1;
    }
  }
  last.entries.resize(tracked_count);
  for (std::size_t index = 0; index < tracked_count; ++index) {
    EntryObservation& seen = last.entries[index];
    // Assigning in place reuses the string's buffer.
    seen.acquisition_id = found.entries[index].acquisition_id;
    seen.count = found.entries[index].count;
    seen.is_holder = index < holders.size();
    seen.since = since[index];
  }
  last.holder = holders.front().label();
  last.observed_at = now;
  return since;
}

bool should_warn_of_long_hold(const RoutedLock& lock, Clock::duration time) {
  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  RecordObservation& last = observations.of(lock, Clock::now());
  if (!last.holder_since || last.observed_at - *last.holder_since < time) return false;
  last.holder_since.reset();
  return true;
}

Clock::time_point contended_since(const RoutedLock& lock) noexcept {
  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  const auto found = observations.by_item.find(lock.item_hash());
  return found != observations.by_item.end() ? found->second.contended_since : Clock::now();
}

std::string last_seen_holder(const RoutedLock& lock) {
  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  return observations.of(lock, Clock::now()).holder;
}

}  // namespace memcachedlock::detail
