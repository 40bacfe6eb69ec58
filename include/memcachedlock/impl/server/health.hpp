// What a client remembers about an unresponsive server, so that fewer requests time out.
#pragma once

#include <atomic>
#include <memory>
#include <string_view>

#include "../base/failure.hpp"
#include "../platform/atfork_mutex.hpp"
#include "../platform/clock.hpp"

namespace memcachedlock::detail {

/// When one request times out, makes the requests queued behind it fail immediately with the same
/// error. Also stores how long background work for the server is paused. Thread-safe.
class ServerHealth {
 public:
  /// Records an error that took long to occur, such as a timeout, so that requests queued behind
  /// the failed one throw it immediately instead of waiting as long. Does nothing unless this
  /// thread is in a FailFastScope, which marks its requests as queued.
  void share_failure(const Error& error);
  /// Throws the error from share_failure() if this thread's request was already queued (its
  /// FailFastScope had begun) when that error was recorded.
  void throw_if_shared_failure(std::string_view key) const;
  /// Whether a queued request has timed out, and the server has not responded since.
  [[nodiscard]] bool has_shared_failure() const noexcept {
    return shared_failure_at_.load() != Clock::time_point{};
  }
  /// Must be called when the server has responded.
  void clear_shared_failure() noexcept {
    if (has_shared_failure()) shared_failure_at_.store({});
  }

  /// Keeps the background thread from renewing or removing entries on this server before `time`.
  void pause_until(Clock::time_point time) noexcept { background_paused_until_.store(time); }
  [[nodiscard]] Clock::time_point paused_until() const noexcept {
    return background_paused_until_.load();
  }

  /// Counts the fail-open calls that ran without their lock. The count is reset when a later
  /// successful acquire on this server is reported.
  std::atomic<std::size_t> unlocked_call_count{0};

 private:
  std::shared_ptr<const SharedFailure> shared_failure_ MCL_GUARDED_BY(atfork_mutex);
  // When `shared_failure_` was recorded, or zero if there is no current failure.
  std::atomic<Clock::time_point> shared_failure_at_{};
  std::atomic<Clock::time_point> background_paused_until_{};
};

}  // namespace memcachedlock::detail
