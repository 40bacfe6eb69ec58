// What a client remembers of a server that does not answer, so that fewer requests time out.
#pragma once

#include <atomic>
#include <memory>
#include <string_view>

#include "../base/failure.hpp"
#include "../platform/atfork_mutex.hpp"
#include "../platform/clock.hpp"

namespace memcachedlock::detail {

/// Lets queued requests share a failure, and the background thread pause. Thread safe.
class ServerHealth {
 public:
  /// Keeps a slow failure for other queued requests, if this thread is in a FailFastScope.
  void share_failure(const Error& error);
  /// Throws that failure if the calling thread's request was queued before the failure ended.
  void throw_if_shared_failure(std::string_view key) const;
  /// Whether a queued request has timed out, and the server has not responded since.
  [[nodiscard]] bool has_shared_failure() const noexcept {
    return ended_at_.load() != Clock::time_point{};
  }
  /// To be called when the server has answered.
  void clear_shared_failure() noexcept {
    if (has_shared_failure()) ended_at_.store({});
  }

  /// Keeps the background thread from renewing and removing entries there before `time`.
  void pause_until(Clock::time_point time) noexcept { paused_until_.store(time); }
  [[nodiscard]] Clock::time_point paused_until() const noexcept { return paused_until_.load(); }

  /// How many calls have run without a lock of this server, since the last grant was reported.
  std::atomic<std::size_t> unlocked_runs{0};

 private:
  std::shared_ptr<const SharedFailure> failure_ MCL_GUARDED_BY(atfork_mutex);
  std::atomic<Clock::time_point> ended_at_{};  // unset: there is no failure
  std::atomic<Clock::time_point> paused_until_{};
};

}  // namespace memcachedlock::detail
