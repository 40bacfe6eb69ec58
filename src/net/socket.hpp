// Plain connections, for what libmemcached can't do: list keys, use meta commands, find out what
// answers, and notice that a server has gone.
#pragma once

#include <chrono>
#include <string>
#include <string_view>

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
  /// Whether the server has neither sent anything nor closed the connection. Does not wait.
  [[nodiscard]] bool is_quiet() const noexcept;

 private:
  int descriptor_ = -1;
};

/// Returns the first of the host's addresses that accepts a connection. A single address that DNS
/// has just given is not tried. While DNS is slow or fails, the addresses of its last answer serve.
std::string reachable_address(const std::string& host, std::uint16_t port,
                              std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
