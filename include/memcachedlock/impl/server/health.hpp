// What a client remembers of a server that does not answer, so that fewer requests time out.
#pragma once

#include <atomic>
#include <memory>
#include <string_view>

#include "../base/failure.hpp"
#include "../platform/clock.hpp"
#include "../platform/kept_over_fork.hpp"
#include "circuit_breaker.hpp"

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

/// Says for which kind of caller the requests in this scope are made. It decides nothing: see
/// CircuitBreaker. Only the innermost scope of a thread counts.
class CallerScope {
 public:
  explicit CallerScope(CallerKind caller) noexcept;
  virtual ~CallerScope();
  CallerScope(const CallerScope&) = delete;
  CallerScope& operator=(const CallerScope&) = delete;

  /// Returns the caller of this thread's requests; `strict` outside a scope.
  [[nodiscard]] static CallerKind current() noexcept;
  /// Lets the innermost scope probe a server whose breaker is open.
  static void ensure_probe(Server& server) noexcept;

 private:
  virtual void start_probe(Server& /*server*/) const noexcept {}

  const CallerKind caller_;
  const CallerScope* const before_;
};

/// Lets queued requests share a failure, and the background thread pause. Thread safe.
class ServerHealth {
 public:
  /// Keeps a slow failure for other queued requests, if this thread is in a FailFastScope.
  void share(const Error& error);
  /// Throws that failure if the calling thread's request was queued before the failure ended.
  void throw_if_shared(std::string_view key) const;
  /// Whether a queued request has timed out, and the server has not responded since.
  [[nodiscard]] bool has_shared_failure() const noexcept {
    return ended_at_.load() != Clock::time_point{};
  }
  /// To be called when the server has answered.
  void end_sharing() noexcept {
    if (has_shared_failure()) ended_at_.store({});
  }

  /// Keeps the background thread from renewing and removing entries there before `time`.
  void pause_until(Clock::time_point time) noexcept { paused_until_.store(time); }
  [[nodiscard]] Clock::time_point paused_until() const noexcept { return paused_until_.load(); }

  /// How many calls have run without a lock of this server, since the last grant was reported.
  std::atomic<std::size_t> unlocked_runs{0};

 private:
  std::shared_ptr<const SharedFailure> failure_ MCL_GUARDED_BY(kept_over_fork);
  std::atomic<Clock::time_point> ended_at_{};  // unset: there is no failure
  std::atomic<Clock::time_point> paused_until_{};
};

}  // namespace memcachedlock::detail
