// Looks host names up within a time limit, and makes plain connections for what libmemcached can't
// do: list keys, use meta commands, and find out what answers.
#pragma once

#include <chrono>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/servers.hpp"
#include "platform/clock.hpp"

namespace memcachedlock::detail {

/// Used by one thread. All members throw Failure.
class RawSocket {
 public:
  /// Connects to the first address of the host that accepts. `limit` is for the look-up and all
  /// tries together.
  RawSocket(const ServerAddress& server, std::chrono::milliseconds limit);
  ~RawSocket();
  RawSocket(const RawSocket&) = delete;
  RawSocket& operator=(const RawSocket&) = delete;

  void send(std::string_view text, Clock::time_point deadline) const;
  /// Appends the next bytes to `text`. Returns false at the end of the stream.
  bool receive(std::string& text, Clock::time_point deadline) const;

 private:
  int descriptor_ = -1;
};

/// Returns the first of the host's addresses that accepts a connection. A single address is not
/// tried.
std::string reachable_address(const std::string& host, std::uint16_t port,
                              std::chrono::milliseconds limit);

/// Returns the numeric addresses of a host, in the same order for all callers. The system's
/// resolver has no time limit, so it runs in a thread of its own, one for all callers that need the
/// same name. A numeric address needs no thread. Throws Failure.
std::vector<std::string> resolve(const std::string& host, std::chrono::milliseconds limit);

/// Whether the host is a name that may lead to another server later.
bool is_name(const std::string& host);

}  // namespace memcachedlock::detail
