// Joins the small writes of libmemcached, which calls send() for each command, into one packet.
#pragma once

#include <cstdint>

#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// Whether `descriptor` is the TCP connection from a port to a numeric address.
[[nodiscard]] bool is_connection(int descriptor, std::uint16_t own_port, const ServerAddress& peer);

/// Holds back what is written to a TCP socket, until this object ends. Does nothing for -1.
class Cork {
 public:
  explicit Cork(int descriptor) noexcept : descriptor_(descriptor) { set(1); }
  ~Cork() { set(0); }
  Cork(const Cork&) = delete;
  Cork& operator=(const Cork&) = delete;

 private:
  void set(int is_on) const noexcept;

  const int descriptor_;
};

}  // namespace memcachedlock::detail
