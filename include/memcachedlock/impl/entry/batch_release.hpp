// Releases several entries at one server in shared round trips (PROTOCOL.md, "Rules of releases").
#pragma once

#include <optional>
#include <span>

#include "held_entry.hpp"

namespace memcachedlock::detail {

struct BatchedRelease {
  HeldEntry* entry = nullptr;
  /// Whether to read the record before the removal. Afterward, a missing record does not show
  /// whether the lock was released or had already been lost.
  bool reads_first = true;
  /// Stays empty if the removal had no effect or the server was restarted or flushed. The caller
  /// must then release the entry individually.
  std::optional<Release> outcome = {};
};

/// Removes the entries in one round trip, except that those with `reads_first` take a second one.
/// The keys must fit into one request, and the caller must hold the mutexes of all entries. Throws
/// Unavailable, ServerError.
void release_together(std::span<BatchedRelease> releases);

}  // namespace memcachedlock::detail
