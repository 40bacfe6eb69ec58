// MemcachedClient: the memcached servers that keep the locks.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>
#include <memory>
#include <optional>
#include <string_view>
#include <vector>

#include "memcachedlock/client_options.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock {

namespace detail {
class Cluster;
}

/// A client of the memcached servers that keep the locks.
///
/// One client serves all threads of a process. A copy is cheap and shares the connections. A forked
/// child can use its parent's client, and opens connections of its own.
///
/// With several servers, each key has one home server, whatever the order of the server list. If a
/// server is down, its keys are unavailable until it is back. They do not move to other servers.
///
/// All clients that share locks need the same server list. They must also spell each server the
/// same: `localhost` and `127.0.0.1` count as different servers. If the list has only one server,
/// clients may use different names for it.
class MEMCACHEDLOCK_EXPORT MemcachedClient {
 public:
  /// Makes a client of the servers in `servers`, a list that parse_servers() can read.
  ///
  /// No request is made: the client connects when it is first used. While the server list is being
  /// changed, `servers` may name both lists as `OLD>NEW`. A client with a login follows the change
  /// only if it names both.
  ///
  /// Make one client, and copy it. A new client for each request costs six round trips, waits out
  /// each timeout of an outage, and has no restart guard, because it has never seen the server.
  /// @throws InvalidServers if the list is malformed, or has more than 100 servers or 8'000 bytes.
  /// @throws InvalidOption if an option is out of its range.
  [[nodiscard]] explicit MemcachedClient(std::string_view servers, ClientOptions options = {});
  /// Deleted, because a null pointer is no server list.
  explicit MemcachedClient(std::nullptr_t, ClientOptions = {}) = delete;
  /// Deleted, because two literals in braces are no server list.
  explicit MemcachedClient(detail::TwoLiterals, ClientOptions = {}) = delete;
  ~MemcachedClient();
  /// Makes a copy that shares the connections.
  MemcachedClient(const MemcachedClient&) noexcept;
  /// Shares the connections of the other client from now on.
  MemcachedClient& operator=(const MemcachedClient&) noexcept;

  /// Returns a client of the servers in `MEMCACHEDLOCK_SERVERS`, with options_from_environment().
  ///
  /// Without that variable the server is 127.0.0.1:11211, so each host has locks of its own. Calls
  /// that find the same settings share one client.
  /// @throws InvalidServers if the variable is empty or malformed.
  /// @throws InvalidOption if the settings for TLS can't be used.
  [[nodiscard]] static MemcachedClient from_environment();

  /// Returns the servers of this client, sorted. Valid as long as a copy of the client exists.
  [[nodiscard]] const std::vector<ServerAddress>& servers() const noexcept;
  /// Returns the options of this client. Valid as long as a copy of the client exists.
  [[nodiscard]] const ClientOptions& options() const noexcept;
  /// Returns the home server of a key. Makes no request.
  /// @throws InvalidKey if `key` is empty.
  [[nodiscard]] const ServerAddress& server_of(std::string_view key,
                                               std::string_view scope = {}) const;

 private:
  friend class BasicLock;
  friend class LockSet;
  friend class detail::Cluster;
  std::shared_ptr<detail::Cluster> cluster_;
};

/// Chooses the client of all wrapped functions that were given none, also of those that exist
/// already.
///
/// Use it to give them an observer or a login, or a testing::Server in each test. Calls under way
/// keep their client. With std::nullopt, the functions use MemcachedClient::from_environment()
/// again. A forked child keeps the choice. Thread safe.
MEMCACHEDLOCK_EXPORT void set_default_client(const std::optional<MemcachedClient>& client);

/// Keeps the thread pools for event loops from growing once the library has `threads` threads.
///
/// The library starts the threads that it can't do without in any case: a few for each server. 0
/// removes the limit. With or without it, the pools leave the program half of RLIMIT_NPROC, and of
/// a container's limit of tasks. The limit also applies to the threads that restore locks after a
/// restart, of which dozens of separate clients need several. A forked child keeps the choice.
/// Thread safe.
MEMCACHEDLOCK_EXPORT void set_thread_limit(std::size_t threads) noexcept;

namespace detail {
/// Returns what set_default_client() was last given.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::optional<MemcachedClient> default_client() noexcept;
}  // namespace detail

}  // namespace memcachedlock
