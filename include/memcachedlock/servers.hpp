// ServerAddress, and parsing of server lists such as "host:port,[::1]:port,/path/to.sock".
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
  /// A host name, an IPv4 or IPv6 address without brackets, or the path of a Unix socket.
  std::string host;
  std::uint16_t port = 0;  ///< TCP port, or 0 for a Unix socket.

  /// Returns whether the address is the path of a Unix socket.
  [[nodiscard]] bool is_unix_socket() const noexcept { return port == 0; }
  /// Returns the address in server list format: "host:port", "[::1]:port" or "/path".
  [[nodiscard]] std::string to_string() const;

  /// Compares addresses by host, then by port.
  friend auto operator<=>(const ServerAddress&, const ServerAddress&) = default;
};

/// Parses a server list and returns its addresses in sorted order.
///
/// An entry is `host`, `host:port`, `[ipv6]`, `[ipv6]:port` or the absolute path of a Unix socket,
/// optionally preceded by `memcached://`, `tcp://` or `unix://`. The default port is 11211.
///
/// Entries are separated by commas, newlines, spaces or semicolons. A path at the start of a line
/// or after a comma extends to the next comma or newline, so it may contain spaces and semicolons.
/// Quotation marks around the list or an entry, a byte order mark and a trailing comma are ignored.
///
/// Never put a password in the list, because it could be parsed as a host name and appear in error
/// messages.
/// @throws InvalidServers if an entry is empty, malformed or duplicated, or if the list exceeds
///   64 KiB. The message names the entry and the cause.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::vector<ServerAddress> parse_servers(std::string_view list);

/// Returns the server list from the environment variable `MEMCACHEDLOCK_SERVERS`.
///
/// If the variable is unset, returns `127.0.0.1:11211`. Set it on all hosts that share locks,
/// because otherwise each host uses its local memcached and the hosts do not exclude each other.
/// @throws InvalidServers if the variable is set but empty.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string servers_from_environment();

namespace detail {

/// Joins the addresses with commas. parse_servers() sorts them, so all clients produce the same
/// string.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string list_text(const std::vector<ServerAddress>& servers);
/// Returns whether the host is a name whose last lookup in this process found only loopback
/// addresses.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool resolves_to_loopback(const ServerAddress& server);
/// Returns whether a connection to the server is actively refused within `limit`.
MEMCACHEDLOCK_EXPORT bool refuses_connections(const ServerAddress& server,
                                              std::chrono::milliseconds limit) noexcept;

}  // namespace detail

}  // namespace memcachedlock
