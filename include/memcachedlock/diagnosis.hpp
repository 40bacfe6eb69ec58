// Diagnosis and Traffic: a health check and traffic counters for a memcached server.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "memcachedlock/client.hpp"

namespace memcachedlock {

/// The result of diagnose() for one server.
struct Diagnosis {
  std::string version;  ///< The memcached version.
  /// The median round-trip time on an open connection.
  std::chrono::nanoseconds round_trip_p50{0};
  std::chrono::nanoseconds round_trip_p99{0};  ///< The 99th percentile of the round-trip time.
  std::chrono::seconds uptime{0};              ///< The time since the server started.
  /// The server's wall clock minus this host's. It is accurate to about 2 s, because the server's
  /// clock counts whole seconds.
  std::chrono::seconds clock_offset{0};
  /// The time since locks were first used on this server, or std::nullopt if unknown. Uses before
  /// the latest restart or flush do not count.
  std::optional<std::chrono::milliseconds> epoch_age;
  /// Whether the server reports its settings, which some managed services do not. If false,
  /// `compare_and_swap`, `evicts`, `allows_flush`, `moves_pages`, `is_proxy` and needs_login() are
  /// meaningless.
  bool tells_settings = true;

  /// Whether compare-and-swap is enabled. Locks require it, so do not run memcached with `-C`.
  bool compare_and_swap = false;
  /// Whether the server evicts items, possibly including locks, when its memory is full. Start
  /// memcached with `-M` to disable eviction.
  bool evicts = false;
  std::uint64_t evictions = 0;  ///< The number of evictions since the server started.
  /// The number of commands rejected for lack of memory since the server started.
  std::uint64_t out_of_memory = 0;
  std::uint64_t memory = 0;            ///< The server's memory limit in bytes (`-m`).
  std::uint64_t memory_used = 0;       ///< The memory in use, in bytes.
  std::uint64_t items = 0;             ///< The number of items, whether locks or not.
  std::uint64_t connections = 0;       ///< The number of open connections.
  std::uint64_t most_connections = 0;  ///< The connection limit (`-c`), or 0 if unknown.
  bool allows_flush = false;           ///< Whether `flush_all` is enabled. `-F` disables it.
  bool has_extstore = false;  ///< Whether the server moves items to disk, where it can drop them.
  /// Whether the server moves memory between slab classes. `-o slab_automove=0` disables that.
  bool moves_pages = false;
  bool is_proxy = false;  ///< Whether the server runs memcached's built-in proxy.

  /// The server list that is stored on this server. It is `OLD > NEW` during a server list change,
  /// and empty if no list has been stored yet.
  std::string list;
  /// A description of how this client's server list differs from that of other clients, or empty if
  /// they agree.
  std::string differs;

  /// Whether this process can receive notifications (ClientOptions::notify), or std::nullopt if
  /// they are disabled. The process only sends a datagram to itself, so other hosts may still be
  /// unable to reach it.
  std::optional<bool> notified;

  /// The expiration time of the server's TLS certificate, or std::nullopt without TLS.
  std::optional<std::chrono::sys_seconds> certificate_end;
  /// The expiration time of the client certificate, or std::nullopt if there is none.
  std::optional<std::chrono::sys_seconds> client_certificate_end;

  /// The number of `flush_all` commands since the server started, including rejected and delayed
  /// ones.
  std::uint64_t flushes = 0;
  /// The time since the restart guard began (see RestartGuard). It is measured with the server's
  /// clock and may be a few seconds too low. It is std::nullopt before the server's first use, and
  /// for a server that was added by a server list change.
  std::optional<std::chrono::seconds> guard_age;
  std::chrono::milliseconds longest_lease{0};  ///< The longest lease that clients have used.
  /// The expiration times of CA certificates, by subject. The map covers the chains of the server
  /// and client certificates, as far as the client knows them.
  std::map<std::string, std::chrono::sys_seconds> authority_ends = {};

  /// Returns why the server cannot be used for locks and how to fix that, or an empty string if it
  /// can be used. If there is a problem, the other members may be unset.
  [[nodiscard]] const std::string& problem() const noexcept { return problem_; }
  /// Returns whether locks have been used on this server since it was last started or flushed.
  [[nodiscard]] bool has_served_locks() const noexcept { return has_served_locks_; }
  /// Returns whether the server requires authentication.
  [[nodiscard]] bool needs_login() const noexcept { return needs_login_; }

 private:
  friend MEMCACHEDLOCK_EXPORT Diagnosis diagnose(const MemcachedClient& client,
                                                 const ServerAddress& server, int rounds);

  std::string problem_;
  bool has_served_locks_ = false;
  bool needs_login_ = false;
};

/// Checks whether one of the client's servers is suitable for locks, and measures its latency.
///
/// Problems with the server are reported in Diagnosis::problem() instead of being thrown. The check
/// does not modify the server in the default mode. Thread-safe.
///
/// In best-effort mode, the check writes five small temporary items and opens about 20 connections,
/// one after another. It reports a problem if the server lacks compare-and-swap, stores nothing,
/// reorders commands, keeps expired items or is a load balancer. Only the round-trip times,
/// `compare_and_swap`, `notified` and the certificate fields are set. If the address supports
/// `stats`, so are `version`, `is_proxy` and `clock_offset`, which for a proxy describe the proxy
/// itself.
/// @param rounds The number of round trips to time, from 1 to 1,000,000 (default: 100). The
///   measurement stops after 2 s.
/// @throws InvalidServers if `server` is not in the client's server list.
/// @throws InvalidOption if `rounds` is out of range.
[[nodiscard]] MEMCACHEDLOCK_EXPORT Diagnosis diagnose(const MemcachedClient& client,
                                                      const ServerAddress& server,
                                                      int rounds = 100);

/// A server's cumulative counters since it started. Subtract two readings to compute rates.
struct Traffic {
  std::uint64_t reads = 0;   ///< The number of keys that clients have read.
  std::uint64_t writes = 0;  ///< The number of storage commands, including rejected ones.
  /// The number of successful compare-and-swap commands. Most lock releases and renewals use one.
  std::uint64_t swaps = 0;
  /// The number of compare-and-swap commands that failed because the item had changed.
  std::uint64_t refused_swaps = 0;
  std::uint64_t evictions = 0;     ///< The number of items evicted because memory was full.
  std::chrono::seconds uptime{0};  ///< The server's uptime at this reading.
};

/// Reads the traffic counters of a server, which must not be a proxy. Thread-safe.
/// @throws InvalidServers if `server` is not in the client's server list.
/// @throws Unavailable if the server does not respond.
/// @throws ServerError if the response is not a valid memcached response.
[[nodiscard]] MEMCACHEDLOCK_EXPORT Traffic traffic(const MemcachedClient& client,
                                                   const ServerAddress& server);

}  // namespace memcachedlock
