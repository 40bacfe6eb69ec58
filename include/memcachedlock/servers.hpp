// ServerAddress and the server list: "host:port,[::1]:port,/path/to.sock".
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/error.hpp"

namespace memcachedlock {

/// The address of one memcached server.
struct MEMCACHEDLOCK_EXPORT ServerAddress {
  /// Host name, or IPv4 or IPv6 address without brackets. Or the path of a Unix socket.
  std::string host;
  std::uint16_t port = 0;  ///< Port. 0 for a Unix socket.

  /// Returns whether the address is the path of a Unix socket.
  [[nodiscard]] bool is_unix_socket() const noexcept { return port == 0; }
  /// Returns the address as a server list has it: "host:port", "[::1]:port" or "/path".
  [[nodiscard]] std::string to_string() const;

  /// Compares addresses by host, then by port.
  friend auto operator<=>(const ServerAddress&, const ServerAddress&) = default;
};

/// Reads a server list, and returns the addresses sorted.
///
/// An entry is `host`, `host:port`, `[ipv6]`, `[ipv6]:port` or the absolute path of a Unix socket.
/// The default port is 11211. An entry may begin with `memcached://`, `tcp://` or `unix://`.
///
/// Commas, line ends, blanks or semicolons separate the entries. A path at the start of a line, or
/// after a comma, may have blanks and semicolons: it ends at the next comma or line end. Quotation
/// marks around the list or an entry, a byte order mark and a comma at the end are ignored.
/// @throws InvalidServers if an entry is empty, malformed or listed twice, or if the list has more
///   than 64 KiB. The text names the entry and the cause. Don't put a password into the list,
///   because a bare word is shown as a host name.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::vector<ServerAddress> parse_servers(std::string_view list);

/// Returns the server list in the environment variable `MEMCACHEDLOCK_SERVERS`.
///
/// Without the variable the list is `127.0.0.1:11211`. Set it on all hosts that share locks,
/// because otherwise each host uses a memcached of its own.
/// @throws InvalidServers if the variable is set but empty.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string servers_from_environment();

namespace detail {

/// Joins the servers with commas. The order is that of parse_servers(), which sorts, so all clients
/// write the same text.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string list_text(const std::vector<ServerAddress>& servers);
/// Whether the server's host answers, within `limit`, that nothing listens at the address.
MEMCACHEDLOCK_EXPORT bool refuses_connections(const ServerAddress& server,
                                              std::chrono::milliseconds limit) noexcept;

}  // namespace detail

}  // namespace memcachedlock
