// RequestDeadline: how long one request may take.
#pragma once

#include <chrono>

#include "../platform/thread_guards.hpp"
#include "connection.hpp"

namespace memcachedlock::detail {

/// Aborts a request when its total time limit expires, even if the server keeps sending.
/// libmemcached's timeout applies only to each wait for more bytes, and restarts if a signal
/// interrupts the wait. So a watchdog thread aborts slow requests, and signals are blocked during
/// the request.
///
/// Only the thread that sends the request may use this object.
class RequestDeadline {
 public:
  /// Throws std::system_error if the watchdog thread cannot be created.
  RequestDeadline(Connection& connection, std::chrono::milliseconds limit);
  ~RequestDeadline();
  RequestDeadline(const RequestDeadline&) = delete;
  RequestDeadline& operator=(const RequestDeadline&) = delete;

  /// Must be called after the request. Returns false if the request was aborted, possibly after its
  /// response had arrived. The connection must not be reused in that case.
  [[nodiscard]] bool end() noexcept;

 private:
  class WatchdogTask;

  WatchdogTask& watchdog_;
  Connection* connection_;  // null after end()
  const SignalMask blocked_signals_;
};

}  // namespace memcachedlock::detail
