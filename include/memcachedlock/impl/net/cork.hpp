// Joins the small writes of libmemcached, which calls send() for each command, into one packet.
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

/// Holds back what is written to a TCP socket, until this object ends. Does nothing for -1.
class Cork {
 public:
  explicit Cork(int descriptor) noexcept : descriptor_(descriptor) { set(1); }
  ~Cork() { set(0); }
  Cork(const Cork&) = delete;
  Cork& operator=(const Cork&) = delete;

 private:
  void set(int is_on) const noexcept {
    if (descriptor_ >= 0) setsockopt(descriptor_, IPPROTO_TCP, TCP_CORK, &is_on, sizeof is_on);
  }

  const int descriptor_;
};

/// `get` is getsockname() or getpeername(). Returns no port for other sockets than those of IP.
template <class Get>
ServerAddress end_by(const Get& get, int descriptor) {
  sockaddr_in6 six{};  // the port of IPv4 is at the same place
  socklen_t size = sizeof six;
  auto* const address = reinterpret_cast<sockaddr*>(&six);
  std::array<char, NI_MAXHOST> host{};
  if (get(descriptor, address, &size) != 0 ||
      (six.sin6_family != AF_INET && six.sin6_family != AF_INET6) ||
      getnameinfo(address, size, host.data(), host.size(), nullptr, 0, NI_NUMERICHOST) != 0) {
    return {};
  }
  return {host.data(), ntohs(six.sin6_port)};
}

/// Whether `descriptor` is the TCP connection from a port to a numeric address.
[[nodiscard]] inline bool is_connection(int descriptor, std::uint16_t own_port,
                                        const ServerAddress& peer) {
  return end_by(getsockname, descriptor).port == own_port &&
         end_by(getpeername, descriptor) == peer;
}

}  // namespace memcachedlock::detail
