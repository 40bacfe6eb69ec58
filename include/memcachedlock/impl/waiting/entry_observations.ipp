#include "entry_observations.hpp"

#include <algorithm>
#include <optional>
#include <span>
#include <unordered_map>

#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "../rules/waiter_timing.hpp"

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
  LiveHolder live_holder;
  Clock::time_point last_grant_at{};  ///< When the newest holder was first seen.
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
    if (by_item_hash.size() >= eviction_threshold) {
      std::erase_if(by_item_hash, [&](const auto& item) {
        return item.second.observed_at + 4 * confirmation_grace < now;
      });
      eviction_threshold = std::max(eviction_threshold, 2 * by_item_hash.size());
    }
    return by_item_hash[lock.item_hash()];
  }

  Mutex mutex;
  std::size_t eviction_threshold MCL_GUARDED_BY(mutex) = 1'000;
  /// Indexed by a hash of the lock's memcached key. A collision is harmless. Two locks have
  /// different acquisition ids, so each makes the other's entries look new, which only delays the
  /// detection of a dead client.
  std::unordered_map<std::size_t, RecordObservation> by_item_hash MCL_GUARDED_BY(mutex);
};

}  // namespace

std::vector<Clock::time_point> observe_entries(const RoutedLock& lock, const Record& record,
                                               Clock::time_point now) {
  std::vector since(record.entries.size(), now);
  if (record.entries.empty()) return since;
  const auto holders = std::span(record.entries).first(record.holders());
  const auto unconfirmed_holder = std::ranges::find(holders, false, &Entry::confirmed);
  const bool tracks_waiters = unconfirmed_holder != holders.end();
  const std::size_t tracked_entry_count = tracks_waiters ? record.entries.size() : holders.size();

  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  RecordObservation& observation = observations.of(lock, now);
  // A long gap since our last poll suggests that this process or the server was stalled. The
  // waiters may then have been unable to update their entries, so discard what we observed about
  // them instead of mistaking them for dead.
  if (tracks_waiters &&
      now - observation.observed_at > grant_confirmation_timeout(*unconfirmed_holder) / 2)
    std::erase_if(observation.entries, [](const EntryObservation& old_observation) {
      return !old_observation.is_holder;
    });

  // An active waiter polls more often than this, so a longer gap means that contention had ended.
  constexpr std::chrono::seconds max_gap_between_polls{2};
  if (now - observation.observed_at >= max_gap_between_polls) observation.contended_since = now;

  const bool has_same_holder = !observation.entries.empty() &&
                               holders.front().has_id(observation.entries.front().acquisition_id);
  if (!has_same_holder) observation.holder_since = now;

  LiveHolder& live_holder = observation.live_holder;
  live_holder.label.clear();
  auto search_start = observation.entries.begin();
  for (std::size_t index = 0; index < tracked_entry_count; ++index) {
    const Entry& entry = record.entries[index];
    const bool is_holder = index < holders.size();
    const auto old_entry = std::find_if(search_start, observation.entries.end(),
                                        [&](const EntryObservation& old_observation) {
                                          return entry.has_id(old_observation.acquisition_id);
                                        });
    if (old_entry != observation.entries.end()) {
      if (old_entry->count == entry.count && old_entry->is_holder == is_holder)
        since[index] = old_entry->since;
      search_start = old_entry + 1;
    }
    if (!is_holder) continue;

    if (old_entry == observation.entries.end() || !old_entry->is_holder)
      observation.last_grant_at = now;
    const bool is_in_use = !entry.reserved && now - since[index] < entry.lease;
    if (!is_in_use) continue;
    const bool is_in_this_process = belongs_to_this_process(entry.acquisition_id);
    if (!live_holder.label.empty() && !is_in_this_process) continue;
    live_holder.label = entry.label();
    live_holder.lease = entry.lease;
    live_holder.is_in_this_process = is_in_this_process;
  }
  observation.entries.resize(tracked_entry_count);
  for (std::size_t index = 0; index < tracked_entry_count; ++index) {
    EntryObservation& entry_observation = observation.entries[index];
    // Assigning in place reuses the string's buffer.
    entry_observation.acquisition_id = record.entries[index].acquisition_id;
    entry_observation.count = record.entries[index].count;
    entry_observation.is_holder = index < holders.size();
    entry_observation.since = since[index];
  }
  observation.holder = holders.front().label();
  observation.observed_at = now;
  return since;
}

bool should_warn_of_long_hold(const RoutedLock& lock, Clock::duration time) {
  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  RecordObservation& observation = observations.of(lock, Clock::now());
  if (!observation.holder_since || observation.observed_at - *observation.holder_since < time)
    return false;
  observation.holder_since.reset();
  return true;
}

std::optional<LiveHolder> take_slow_holder(const RoutedLock& lock, Clock::duration waited) {
  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  RecordObservation& observation = observations.of(lock, Clock::now());
  const auto blocked_for = std::min(waited, observation.observed_at - observation.last_grant_at);
  if (blocked_for < std::max<Clock::duration>(min_slow_hold, observation.live_holder.lease))
    return {};
  if (observation.live_holder.label.empty() || !observation.holder_since) return {};
  observation.holder_since.reset();
  return observation.live_holder;
}

Clock::time_point contended_since(const RoutedLock& lock) noexcept {
  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  const auto found = observations.by_item_hash.find(lock.item_hash());
  return found != observations.by_item_hash.end() ? found->second.contended_since : Clock::now();
}

std::string last_seen_holder(const RoutedLock& lock) {
  EntryObservations& observations = EntryObservations::instance();
  const MutexLock guard(observations.mutex);
  return observations.of(lock, Clock::now()).holder;
}

}  // namespace memcachedlock::detail
