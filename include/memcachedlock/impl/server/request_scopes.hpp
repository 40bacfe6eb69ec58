// Thread-local scopes that decide whether a request fails without being sent (THREADS.md, "The
// scopes that govern a request").
#pragma once

#include "../platform/clock.hpp"
#include "circuit_breaker.hpp"

namespace memcachedlock::detail {

/// Declares that the requests in this scope have been queued since `time`, whether behind other
/// threads, for a pool, or within one call for several locks. If another queued request has timed
/// out since then, they fail immediately with its error, so that timeouts do not add up. Requests
/// outside any scope never fail this way.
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
  const FailFastScope* const enclosing_;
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
  /// Asks the innermost scope to start the background probe of a server whose breaker is open.
  static void ensure_probe(Server& server) noexcept;

 private:
  virtual void start_probe(Server& /*server*/) const noexcept {}

  const CallerKind caller_;
  const CallerScope* const enclosing_;
};

}  // namespace memcachedlock::detail
