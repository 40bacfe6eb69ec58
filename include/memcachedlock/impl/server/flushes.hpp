// Detects a flush that the server metadata has survived (PROTOCOL.md, "Flushes").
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

/// Updates `tracker` with the server's flush count, whether a lock was granted in this cache
/// generation, and the longest lease of clients that run earlier library versions.
void detect_flush(Connection& connection, const ClockReading& reading, const std::string& prefix,
                  RestartTracker& tracker);

/// Sleeps briefly before a retry. During the second in which `flush_all N` takes effect, memcached
/// drops every item that is stored.
void wait_for_flush();

}  // namespace memcachedlock::detail
