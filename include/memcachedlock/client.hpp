// MemcachedClient: the connections to the memcached servers that store the locks.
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

/// A client for the memcached servers that store the locks.
///
/// The client is thread-safe. Copies are cheap and share the connection pool. A forked child can
/// use its parent's client, which then opens new connections.
///
/// One client can serve all locks of a process. Create a second one only to give with_zlock()
/// shorter network timeouts or a shared cache, and keep fail-closed locks on the first.
///
/// With several servers, each key maps to one home server, regardless of the order of the server
/// list. There is no failover: while a server is down, its keys are unavailable. For high
/// availability, see MajorityLock.
///
/// All clients that share locks must use the same server list and spell each server the same way.
/// For example, `localhost` and `127.0.0.1` count as different servers. If the list has only one
/// server, clients may use different names for it.
class MEMCACHEDLOCK_EXPORT MemcachedClient {
 public:
  /// Constructs a client for the list `servers`, in the format of parse_servers().
  ///
  /// The client does not connect until it is first used. During a server list change, `servers` may
  /// name both lists as `OLD>NEW`. A client that uses authentication must be given both lists, or
  /// it does not switch to the new one.
  ///
  /// Create one client and copy it, instead of creating one per application request. Each new
  /// client costs six round trips. It also knows nothing about the server's history, so it waits
  /// for every network timeout during an outage. By default, its restart guard does not cover a
  /// lease that is longer than ClientOptions::restart_window.
  /// @throws InvalidServers if the list is malformed, or exceeds 100 servers or 8,000 bytes.
  /// @throws InvalidOption if an option is out of range.
  [[nodiscard]] explicit MemcachedClient(std::string_view servers, ClientOptions options = {});
  /// Deleted, because a null pointer is not a server list.
  explicit MemcachedClient(std::nullptr_t, ClientOptions = {}) = delete;
  /// Deleted, because C++ would treat `{"a", "b"}` as the start and end of one string.
  explicit MemcachedClient(detail::TwoLiterals, ClientOptions = {}) = delete;
  ~MemcachedClient();
  /// Constructs a copy that shares the other client's connections.
  MemcachedClient(const MemcachedClient&) noexcept;
  /// Makes this object share the other client's connections.
  MemcachedClient& operator=(const MemcachedClient&) noexcept;

  /// Returns a client for the servers in `MEMCACHEDLOCK_SERVERS`, configured by
  /// options_from_environment().
  ///
  /// If the variable is not set, the server is 127.0.0.1:11211, so locks are not shared between
  /// hosts. Calls that find the same settings return copies of the same client. Thread-safe.
  /// @throws InvalidServers if the variable is empty or malformed.
  /// @throws InvalidOption if another variable has an invalid value.
  [[nodiscard]] static MemcachedClient from_environment();

  /// Returns the sorted server list. The reference is valid while any copy of the client exists.
  [[nodiscard]] const std::vector<ServerAddress>& servers() const noexcept;
  /// Returns the client's options. The reference is valid while any copy of the client exists.
  [[nodiscard]] const ClientOptions& options() const noexcept;
  /// Returns the home server of a key, without contacting memcached.
  /// @throws InvalidKey if `key` is empty.
  [[nodiscard]] const ServerAddress& server_of(std::string_view key,
                                               std::string_view scope = {}) const;

 private:
  friend class BasicLock;
  friend class LockSet;
  friend class detail::Cluster;
  std::shared_ptr<detail::Cluster> cluster_;
};

/// Sets the client for all wrapped functions that were created without one, including existing
/// ones.
///
/// Use it to give those functions an observer or credentials, or a testing::Server in each unit
/// test. Calls that are in flight keep their previous client. Passing std::nullopt restores the
/// default, MemcachedClient::from_environment(). A forked child inherits the setting. Thread-safe.
MEMCACHEDLOCK_EXPORT void set_default_client(const std::optional<MemcachedClient>& client);

/// Limits the growth of the thread pools for asynchronous operations. The pools stop growing when
/// the library's total number of threads reaches `threads`.
///
/// The default is 0, which means no limit. The library always starts the few threads per server
/// that it cannot work without. Regardless of this setting, the pools leave half of RLIMIT_NPROC
/// and half of a container's task limit to your application.
///
/// The limit also applies to the threads that restore locks after a memcached restart. A process
/// with dozens of separate clients needs several such threads. A forked child inherits the setting.
/// Thread-safe.
MEMCACHEDLOCK_EXPORT void set_thread_limit(std::size_t threads) noexcept;

namespace detail {
/// Returns the most recent argument of set_default_client().
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::optional<MemcachedClient> default_client() noexcept;
}  // namespace detail

}  // namespace memcachedlock
