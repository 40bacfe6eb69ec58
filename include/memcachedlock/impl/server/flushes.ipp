#include "flushes.hpp"

#include <array>
#include <thread>

#include "../wire/marker.hpp"
#include "../wire/words.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

void detect_flush(Connection& connection, const ClockReading& reading, const std::string& prefix,
                  RestartTracker& tracker) {
  const std::string former_key = Key::epoch_item(prefix);
  const std::string metadata_key = Key::server_item(prefix);

  // The marker is read after the server metadata, so the marker's value is at least as recent.
  const std::string marker_key = prefix + std::string(granted_marker_name);
  const std::array<Connection::Write, 3> reads{
      {{.key = former_key}, {.key = metadata_key}, {.key = marker_key}}};
  std::array<Snapshot, 3> all;
  connection.write_and_read(reads, metadata_key, all);

  const Snapshot& found = all.front();
  const auto former = legacy_epoch_in(found.lock);
  const ServerMetadata* const metadata = metadata_in(found);
  const std::optional<Item>& marker = all.back().lock;
  if (metadata != nullptr && marker && shows_grant(marker->value, metadata->id))
    tracker.note_grant(metadata->id);

  // memcached's flush count includes flushes that it rejected or deferred. An executed flush
  // deletes the item `^flushes`, which is later recreated with the new count, so that item's value
  // is the count to trust. Unlike the metadata, the item does not survive a flush, because it is
  // rarely read.
  std::uint64_t flushes = reading.flushes;
  if (metadata != nullptr && RestartTracker::is_before(*metadata, flushes)) {
    const auto kept = connection.write_and_read({.key = flushes_item(prefix)}).lock;
    std::string_view text = kept ? kept->value : std::string_view();
    flushes = next_number(text).value_or(flushes);
  }

  // Current clients write their lease to the server metadata first, so a longer lease in the legacy
  // item must come from an earlier library version.
  const bool is_longer = former && (metadata == nullptr || former->max_lease > metadata->max_lease);
  tracker.note_flushes(flushes, is_longer ? former->max_lease : std::chrono::milliseconds(0));
}

void wait_for_flush() {
  constexpr std::chrono::milliseconds part_of_that_second{100};
  std::this_thread::sleep_for(part_of_that_second);
}

}  // namespace memcachedlock::detail
