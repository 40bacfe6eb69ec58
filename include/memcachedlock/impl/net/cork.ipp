#include "cork.hpp"

#include <arpa/inet.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <array>

namespace memcachedlock::detail {

namespace {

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

}  // namespace

bool is_connection(int descriptor, std::uint16_t own_port, const ServerAddress& peer) {
  return end_by(getsockname, descriptor).port == own_port &&
         end_by(getpeername, descriptor) == peer;
}

void Cork::set(int is_on) const noexcept {
  if (descriptor_ >= 0) setsockopt(descriptor_, IPPROTO_TCP, TCP_CORK, &is_on, sizeof is_on);
}

}  // namespace memcachedlock::detail
