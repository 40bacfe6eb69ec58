// Coalesces libmemcached's writes into one packet, because it calls send() once per command.
#pragma once

#include <arpa/inet.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <array>
#include <cstdint>

#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// Sets TCP_CORK on a socket, which buffers writes until this object is destroyed. Does nothing if
/// the descriptor is -1.
class Cork {
 public:
  explicit Cork(int descriptor) noexcept : descriptor_(descriptor) { set_cork(1); }
  ~Cork() { set_cork(0); }
  Cork(const Cork&) = delete;
  Cork& operator=(const Cork&) = delete;

 private:
  void set_cork(int is_on) const noexcept {
    if (descriptor_ >= 0) setsockopt(descriptor_, IPPROTO_TCP, TCP_CORK, &is_on, sizeof is_on);
  }

  const int descriptor_;
};

/// Returns the local or remote address of a socket, depending on whether `get_address` is
/// getsockname() or getpeername(). Returns an empty address on failure and for non-IP sockets.
template <class GetAddress>
ServerAddress socket_endpoint(const GetAddress& get_address, int descriptor) {
  sockaddr_in6 storage{};  // sockaddr_in stores its port at the same offset.
  socklen_t size = sizeof storage;
  auto* const address = reinterpret_cast<sockaddr*>(&storage);
  std::array<char, NI_MAXHOST> host{};
  if (get_address(descriptor, address, &size) != 0 ||
      (storage.sin6_family != AF_INET && storage.sin6_family != AF_INET6) ||
      getnameinfo(address, size, host.data(), host.size(), nullptr, 0, NI_NUMERICHOST) != 0) {
    return {};
  }
  return {host.data(), ntohs(storage.sin6_port)};
}

/// Returns whether `descriptor` is connected from the local port `local_port` to `peer`, which must
/// be a numeric address.
[[nodiscard]] inline bool has_endpoints(int descriptor, std::uint16_t local_port,
                                        const ServerAddress& peer) {
  return socket_endpoint(getsockname, descriptor).port == local_port &&
         socket_endpoint(getpeername, descriptor) == peer;
}

}  // namespace memcachedlock::detail
