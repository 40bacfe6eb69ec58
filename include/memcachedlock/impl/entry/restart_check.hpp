// Keeps an acquire from taking a lock that was held before a restart or flush of memcached
// (PROTOCOL.md, "Rules of restarts").
#pragma once

#include <optional>

#include "attempt_result.hpp"
#include "pending_entry.hpp"

namespace memcachedlock::detail {

/// Applies the restart guard of one acquire. Used by one thread at a time.
class RestartCheck {
 public:
  explicit RestartCheck(PendingEntry& entry);

  /// Returns whether the entry may be written, judging by the restarts that the client already
  /// knows of. Also learns the settings of a new run of memcached, before that can use up a lease.
  [[nodiscard]] Admission before_write();
  /// Returns BlockedByGuard if `response` shows that the server was restarted or flushed so
  /// recently that no lock may be granted yet. May replace `response` with a newer one.
  std::optional<BlockedByGuard> after_response(Response& response);
  /// Whether the server may have been restarted or flushed since this acquire last checked that
  /// locks may be granted, judging by the server metadata in `snapshot`.
  [[nodiscard]] bool may_have_restarted(const Snapshot& snapshot) const;
  /// Returns whether the lock may be granted, judging by the server metadata in `snapshot`.
  [[nodiscard]] Admission admit(const Snapshot& snapshot) const {
    return entry_.lock().admit(snapshot, guard_);
  }
  void disable() noexcept { guard_ = RestartGuard::off; }

 private:
  void decide_on_pause();

  PendingEntry& entry_;
  RestartGuard guard_;
  bool has_attempted_ = false;
};

}  // namespace memcachedlock::detail
