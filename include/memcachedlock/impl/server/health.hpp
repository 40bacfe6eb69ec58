// What a client remembers of a server that does not answer, so that fewer requests time out.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <string_view>

#include "../base/failure.hpp"
#include "../platform/clock.hpp"
#include "../platform/kept_over_fork.hpp"

namespace memcachedlock::detail {

/// Requests in this scope were queued at `time`: behind other threads, for a pool, or in one call
/// for several locks. If a queued request has timed out since then, they fail at once with its
/// error, so that timeouts don't add up. Requests outside a scope are always sent.
class FailFastScope {
 public:
  explicit FailFastScope(Clock::time_point time) noexcept;
  ~FailFastScope();
  FailFastScope(const FailFastScope&) = delete;
  FailFastScope& operator=(const FailFastScope&) = delete;

  /// Whether the calling thread is in a scope.
  [[nodiscard]] static bool is_open() noexcept;
  [[nodiscard]] Clock::time_point time() const noexcept { return time_; }

 private:
  const Clock::time_point time_;
  const FailFastScope* const before_;
};

class Server;

/// The caller of the requests in this scope can do without a server. So they fail at once at one
/// that is avoided. Only the innermost scope of a thread counts.
class SkipScope {
 public:
  SkipScope(const SkipScope&) = delete;
  SkipScope& operator=(const SkipScope&) = delete;

  /// Returns the scope of the calling thread; null if its requests must be sent.
  [[nodiscard]] static const SkipScope* current() noexcept;
  /// Avoids the server until it answers. Is called after each slow failure and each skip.
  virtual void avoid(Server& server) const noexcept = 0;

 protected:
  explicit SkipScope(bool may_skip) noexcept;
  ~SkipScope();

 private:
  const SkipScope* const before_;
};

/// Lets requests share a failure, callers prefer other servers, and the background thread pause.
/// Each of these has its own time, because a renewal must still try a server that others skip.
///
/// Thread safe.
class ServerHealth {
 public:
  explicit ServerHealth(const std::string& server = {});

  /// Keeps a slow failure for other queued requests, if this thread is in a FailFastScope.
  void share(const Error& error);
  /// Throws that failure if the calling thread's request was queued before the failure ended.
  void throw_if_shared(std::string_view key) const;
  /// To be called when the server has answered.
  void end_sharing() noexcept {
    if (ended_at_.load() != Clock::time_point{}) ended_at_.store({});
  }

  /// Until `time`, callers that can do without this server do not wait for it.
  void avoid_until(Clock::time_point time) noexcept;
  void stop_avoiding() noexcept { avoid_until(Clock::time_point::min()); }
  /// The same for all clients of this process, which knows that the server is back.
  void announce_recovery() noexcept { ++recoveries_->count; }
  [[nodiscard]] bool is_avoided() const noexcept;

  /// Keeps the background thread from renewing and removing entries there before `time`.
  void pause_until(Clock::time_point time) noexcept { paused_until_.store(time); }
  [[nodiscard]] Clock::time_point paused_until() const noexcept { return paused_until_.load(); }

 private:
  std::shared_ptr<const SharedFailure> failure_ MCL_GUARDED_BY(kept_over_fork);
  std::atomic<Clock::time_point> ended_at_{};  // unset: there is no failure
  struct Recoveries {
    std::atomic<unsigned> count{0};
  };
  const std::shared_ptr<Recoveries> recoveries_;
  std::atomic<unsigned> avoided_after_{0};  // so many recoveries
  std::atomic<Clock::time_point> avoided_until_{Clock::time_point::min()};
  std::atomic<Clock::time_point> paused_until_{};
};

}  // namespace memcachedlock::detail
