// Thread-local scopes that decide whether a request fails without being sent (THREADS.md, "The
// scopes that govern a request").
#pragma once

#include "../platform/clock.hpp"
#include "circuit_breaker.hpp"

namespace memcachedlock::detail {

/// Prevents timeouts from adding up when requests are queued. The scope declares that this thread's
/// requests have been waiting since `queued_since`, for example behind other threads or behind the
/// earlier keys of a multi-key call. If another queued request to the same server has timed out
/// since then, they fail immediately with the same error. Requests outside any scope are not
/// affected.
class FailFastScope {
 public:
  explicit FailFastScope(Clock::time_point queued_since) noexcept;
  ~FailFastScope();
  FailFastScope(const FailFastScope&) = delete;
  FailFastScope& operator=(const FailFastScope&) = delete;

  /// Whether the calling thread is in a scope.
  [[nodiscard]] static bool is_active() noexcept;
  /// Returns the innermost scope of the calling thread, or null if there is none.
  [[nodiscard]] static const FailFastScope* current() noexcept;
  [[nodiscard]] Clock::time_point time() const noexcept { return queued_since_; }

 private:
  const Clock::time_point queued_since_;
  const FailFastScope* const enclosing_scope_;
};

class Server;

/// Sets the CallerKind of the requests in this scope, from which CircuitBreaker decides whether to
/// skip a server. Only a thread's innermost scope counts.
class CallerScope {
 public:
  explicit CallerScope(CallerKind caller) noexcept;
  virtual ~CallerScope();
  CallerScope(const CallerScope&) = delete;
  CallerScope& operator=(const CallerScope&) = delete;

  /// Returns the CallerKind of this thread's requests, which is `fail_closed` outside any scope.
  [[nodiscard]] static CallerKind current() noexcept;
  /// Starts the background requests (probes) that detect when a server with an open circuit breaker
  /// has recovered. The thread's innermost scope schedules them. Does nothing for a fail-closed
  /// caller.
  static void ensure_recovery_probe(Server& server) noexcept;

 private:
  virtual void start_probe(Server& /*server*/) const noexcept {}

  const CallerKind caller_kind_;
  const CallerScope* const enclosing_scope_;
};

}  // namespace memcachedlock::detail
