// Thread-local scopes that decide whether a request fails without being sent (THREADS.md, "The
// scopes that govern a request").
#pragma once

#include "../platform/clock.hpp"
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
  [[nodiscard]] static bool is_active() noexcept;
  /// Returns the innermost scope of the calling thread, or null if there is none.
  [[nodiscard]] static const FailFastScope* current() noexcept;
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

}  // namespace memcachedlock::detail
