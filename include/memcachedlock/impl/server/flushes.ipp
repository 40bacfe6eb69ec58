#include "flushes.hpp"

#include <array>
#include <thread>

#include "../wire/marker.hpp"
#include "../wire/words.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

void detect_flush(Connection& connection, const ClockReading& reading, const std::string& prefix,
                  RestartTracker& tracker) {
  const std::string legacy_key = Key::epoch_item(prefix);
  const std::string metadata_key = Key::server_item(prefix);

  // The marker is read after the server metadata, so the marker's value is at least as recent.
  const std::string marker_key = prefix + std::string(granted_marker_name);
  const std::array<Connection::Write, 3> reads{
      {{.key = legacy_key}, {.key = metadata_key}, {.key = marker_key}}};
  std::array<Snapshot, 3> snapshots;
  connection.write_and_read(reads, metadata_key, snapshots);

  const Snapshot& found = snapshots.front();
  const auto legacy = legacy_epoch_in(found.lock);
  const ServerMetadata* const metadata = metadata_in(found);
  const std::optional<Item>& marker = snapshots.back().lock;
  if (metadata != nullptr && marker && shows_grant(marker->value, metadata->id))
    tracker.note_grant(metadata->id);

  // memcached's flush count includes flushes that it rejected or deferred. An executed flush
  // deletes the item `^flushes`, which is later recreated with the new count, so that item's value
  // is the count to trust. Unlike the metadata, the item does not survive a flush, because it is
  // rarely read.
  std::uint64_t flushes = reading.flushes;
  if (metadata != nullptr && RestartTracker::is_before(*metadata, flushes)) {
    const auto flush_count_item = connection.write_and_read({.key = flushes_item(prefix)}).lock;
    std::string_view text = flush_count_item ? flush_count_item->value : std::string_view();
    flushes = next_number(text).value_or(flushes);
  }

  // Current clients write their lease to the server metadata first, so a longer lease in the legacy
  // item must come from an earlier library version.
  const bool has_longer_legacy_lease =
      legacy && (metadata == nullptr || legacy->max_lease > metadata->max_lease);
  tracker.note_flushes(flushes,
                       has_longer_legacy_lease ? legacy->max_lease : std::chrono::milliseconds(0));
}

void wait_for_flush() {
  constexpr std::chrono::milliseconds retry_delay{100};
  std::this_thread::sleep_for(retry_delay);
}

}  // namespace memcachedlock::detail
