// Diagnosis and Traffic: whether a server is fit for locks, and what it does.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "memcachedlock/client.hpp"

namespace memcachedlock {

/// What diagnose() found out about one server.
struct Diagnosis {
  std::string trouble;  ///< The same as problem().

  std::string version;  ///< Version of memcached.
  /// Median time of a request over an open connection.
  std::chrono::nanoseconds round_trip_p50{0};
  std::chrono::nanoseconds round_trip_p99{0};  ///< 99th percentile of the time of a request.
  std::chrono::seconds uptime{0};              ///< Time since the server was started.
  /// Server's wall clock minus that of this host. It is exact to about 2 s, because the server's
  /// clock has whole seconds.
  std::chrono::seconds clock_offset{0};
  bool used = false;  ///< The same as has_served_locks().
  /// Time since locks were first used at this server after it last lost its memory. No value if
  /// that is not known.
  std::optional<std::chrono::milliseconds> epoch_age;
  /// Whether the server reports its settings. Some managed services refuse to; then
  /// `compare_and_swap`, `evicts` and `login` have no meaning.
  bool tells_settings = true;

  /// Whether compare-and-swap is on. Locks need it, so memcached must run without `-C`.
  bool compare_and_swap = false;
  /// Whether a full server evicts items, which may be locks. Start memcached with `-M` to prevent
  /// that.
  bool evicts = false;
  std::uint64_t evictions = 0;  ///< Items evicted since the server's start.
  /// Requests refused since the server's start because its memory was full.
  std::uint64_t out_of_memory = 0;
  std::uint64_t memory = 0;            ///< Size of the server's memory in bytes (`-m`).
  std::uint64_t memory_used = 0;       ///< Bytes of memory in use.
  std::uint64_t items = 0;             ///< Items on the server: locks and anything else.
  std::uint64_t connections = 0;       ///< Connections that are open now.
  std::uint64_t most_connections = 0;  ///< Limit of connections (`-c`). 0: not known.
  bool login = false;                  ///< The same as needs_login().

  /// Server list as this server has it. `OLD > NEW` while it changes; empty if there is none yet.
  std::string list;
  /// How this client and others disagree about the servers. Empty if they agree.
  std::string differs;

  /// Whether this process can be notified of granted locks (ClientOptions::notify). The test is a
  /// datagram to itself, so other hosts may still fail to reach it. No value if notifications are
  /// off.
  std::optional<bool> notified;

  /// When the server's TLS certificate ends. No value without TLS.
  std::optional<std::chrono::sys_seconds> certificate_end;
  /// When the client's own certificate ends. No value if it has none.
  std::optional<std::chrono::sys_seconds> client_certificate_end;

  /// Calls of `flush_all` since the server's start, including refused and delayed ones.
  std::uint64_t flushes = 0;
  /// Time since the restart guard began (RestartGuard). It is measured by the server's clock, and
  /// may be a few seconds too low. No value before the first use, and if a move added the server.
  std::optional<std::chrono::seconds> guard_age;
  std::chrono::milliseconds longest_lease{0};  ///< Longest lease that clients have used.
  /// When the certificates of the authorities end, by their subjects. It has those in the chains of
  /// the server's certificate and of the client's, as far as the client knows them.
  std::map<std::string, std::chrono::sys_seconds> authority_ends = {};

  /// Why the server can't be used for locks, and what to do about it. Empty if it can be used.
  /// If there is a problem, the other members may be unset.
  [[nodiscard]] const std::string& problem() const noexcept { return trouble; }
  /// Whether locks have been used at this server since it last lost its memory.
  [[nodiscard]] bool has_served_locks() const noexcept { return used; }
  /// Whether the server asks for a login.
  [[nodiscard]] bool needs_login() const noexcept { return login; }
};

/// Checks whether a server of the client is fit for locks, and how fast it answers.
///
/// Problems of the server are reported in Diagnosis::problem() and not thrown. The check changes
/// nothing on the server. Thread safe.
/// @param rounds How many requests are timed, from 1 to 1'000'000. The timing ends after 2 s.
/// @throws InvalidServers if `server` is none of the client's.
/// @throws InvalidOption if `rounds` is out of its range.
[[nodiscard]] MEMCACHEDLOCK_EXPORT Diagnosis diagnose(const MemcachedClient& client,
                                                      const ServerAddress& server,
                                                      int rounds = 100);

/// Counters of a server since its start. Two readings give the rates.
struct Traffic {
  std::uint64_t reads = 0;   ///< Keys that clients have read.
  std::uint64_t writes = 0;  ///< Requests to store an item, including refused ones.
  /// Compare-and-swaps that succeeded: for locks, most releases and renewals.
  std::uint64_t swaps = 0;
  std::uint64_t refused_swaps = 0;  ///< Compare-and-swaps refused because the item had changed.
  std::uint64_t evictions = 0;      ///< Items evicted because the memory was full.
  std::chrono::seconds uptime{0};   ///< Time from the server's start to this reading.
};

/// Reads the counters of a server. Thread safe.
/// @throws InvalidServers if `server` is none of the client's.
/// @throws Unavailable if the server does not answer.
/// @throws ServerError if the server does not answer as memcached does.
[[nodiscard]] MEMCACHEDLOCK_EXPORT Traffic traffic(const MemcachedClient& client,
                                                   const ServerAddress& server);

}  // namespace memcachedlock
