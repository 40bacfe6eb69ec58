// FencingToken: an increasing number that lets a store reject writes from a former lock holder.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <compare>
#include <cstdint>
#include <string>
#include <string_view>

#include "memcachedlock/detail/formatter.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock {

/// An increasing number that lets a store reject writes from a former lock holder.
///
/// Each exclusive holder of a key gets a higher token than all earlier holders, even across a
/// memcached restart. A holder that is paused for longer than its lease may write without knowing
/// that it has lost the lock. A store that remembers the highest token per key can reject that
/// write, as fence() does for PostgreSQL and SQLite. See `examples/guide/guarantees.md`.
///
/// Holders of a shared lock may have equal tokens, and the tokens of semaphore holders are
/// unordered. To detect a stale reader, compare its token with the highest token of any writer.
///
/// The token {0, 0} belongs to a call that has failed open, which a store must accept. The
/// technique is described in Kleppmann, "How to do distributed locking" (2016).
struct MEMCACHEDLOCK_EXPORT FencingToken {
  std::uint64_t epoch = 0;     ///< Increases when the server is restarted or flushed.
  std::uint64_t sequence = 0;  ///< Increases with each holder within an epoch.

  /// Returns a placeholder token that is lower than any holder's token and that fence() always
  /// rejects. A lock object returns this token if its lock belongs to a thread other than the
  /// caller. LockBase describes which thread a lock belongs to.
  [[nodiscard]] static constexpr FencingToken refused() noexcept { return {0, 1}; }
  /// Returns the placeholder token that every holder gets in best-effort mode
  /// (ClientOptions::best_effort), which cannot issue increasing tokens. It is lower than any real
  /// token, and fence() throws InvalidOption for it. Code that compares tokens itself must reject
  /// this token, because it is the same for all holders and would let a former holder write.
  [[nodiscard]] static constexpr FencingToken unsupported() noexcept { return {0, 2}; }
  /// Returns the placeholder token of a lock object that is not held, or of a LockedWorker that is
  /// not the leader. It is lower than any real token and converts to false, and fence() always
  /// rejects it.
  [[nodiscard]] static constexpr FencingToken not_held() noexcept { return {0, 3}; }

  /// Returns the token that to_string() or the tool's `MEMCACHEDLOCK_TOKEN` has written as `text`.
  /// @throws InvalidOption if `text` has another format, or has surrounding whitespace.
  [[nodiscard]] static FencingToken parse(std::string_view text);
  /// Returns the token as a 33-character string. The strings sort in the same order as the tokens.
  [[nodiscard]] std::string to_string() const;

  /// Returns false for {0, 0} and not_held(). A store may skip its check only for {0, 0}, so it
  /// must compare the token with `FencingToken{}` instead.
  explicit operator bool() const noexcept { return *this != FencingToken{} && *this != not_held(); }
  /// Compares two tokens of the same key. The later holder's token is greater.
  friend auto operator<=>(const FencingToken&, const FencingToken&) = default;
};

}  // namespace memcachedlock
