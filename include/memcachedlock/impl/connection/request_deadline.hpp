// RequestDeadline: how long one request may take.
#pragma once

#include <chrono>

#include "../platform/thread_guards.hpp"
#include "connection.hpp"

namespace memcachedlock::detail {

/// Ends a request over this connection at its limit, whatever the server sends. libmemcached limits
/// only each wait for more bytes, and loses count of the time if a signal interrupts a wait. So a
/// background thread cuts off slow requests, and signals are held back meanwhile.
///
/// Used by the thread that makes the request.
class RequestDeadline {
 public:
  /// Throws std::system_error if the thread that cuts off requests can't be made.
  RequestDeadline(Connection& connection, std::chrono::milliseconds limit);
  ~RequestDeadline();
  RequestDeadline(const RequestDeadline&) = delete;
  RequestDeadline& operator=(const RequestDeadline&) = delete;

  /// Must be called after the request. Returns false if it was cut off, perhaps after its answer
  /// had come. The connection must not be used again then.
  [[nodiscard]] bool end() noexcept;

 private:
  class Watch;

  Watch& watch_;
  Connection* connection_;  // null after end()
  const SignalMask no_signals_;
};

}  // namespace memcachedlock::detail
