// FencingToken: a number by which a store can refuse late writers.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <compare>
#include <cstdint>
#include <string>

namespace memcachedlock {

/// A number by which a store can refuse the write of a former holder.
///
/// Each exclusive holder of a key has a higher token than the holders before it, also after a
/// restart of the server. A holder that was paused for longer than its lease may write without
/// knowing that it has lost the lock. A store that keeps the highest token of each key can refuse
/// its write: see fence() for PostgreSQL and SQLite.
///
/// Holders of a shared lock may have equal tokens, and those of a lock with slots have no order.
/// The token {0, 0} means that no lock was held. The idea is described in Kleppmann, "How to do
/// distributed locking" (2016).
struct MEMCACHEDLOCK_EXPORT FencingToken {
  std::uint64_t epoch = 0;     ///< Rises when the server restarts or is flushed.
  std::uint64_t sequence = 0;  ///< Rises from holder to holder within an epoch.

  /// Returns the token of a thread that has no right to the hold of another thread. fence() always
  /// refuses it, and it is lower than the token of any holder.
  [[nodiscard]] static constexpr FencingToken refused() noexcept { return {0, 1}; }

  /// Returns the token as a text of 33 characters, which sorts in the order of the tokens.
  [[nodiscard]] std::string to_string() const;

  /// Returns whether a store must check the token: false only for {0, 0}.
  explicit operator bool() const noexcept { return epoch != 0 || sequence != 0; }
  /// Compares two tokens of one key: that of the later holder is greater.
  friend auto operator<=>(const FencingToken&, const FencingToken&) = default;
};

}  // namespace memcachedlock
