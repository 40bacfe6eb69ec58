// How a client notices a flush that has left the server's item (PROTOCOL.md, "Flushes").
#pragma once

#include <optional>
#include <string>

#include "../connection/connection.hpp"
#include "restart_tracker.hpp"

namespace memcachedlock::detail {

inline std::string flushes_item(const std::string& prefix) { return prefix + "^flushes"; }

inline std::optional<LegacyEpochItem> legacy_epoch_in(const std::optional<Item>& metadata) {
  return metadata ? LegacyEpochItem::parse(metadata->value) : std::nullopt;
}

/// Tells the tracker of flushes, of the first grant, and of the leases of earlier versions.
void detect_flush(Connection& connection, const ClockReading& reading, const std::string& prefix,
                  RestartTracker& tracker);

/// Pauses before the next try. In the second in which `flush_all N` takes effect, memcached drops
/// everything that it is given.
void wait_for_flush();

}  // namespace memcachedlock::detail
