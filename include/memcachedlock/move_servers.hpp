// move_servers: changes the server list while clients are running.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <stop_token>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/formatter.hpp"

namespace memcachedlock {

/// One server's view of the server list, as returned by show_servers().
struct ServerState {
  ServerState() = default;
  /// Constructs the state of a server with this problem().
  explicit ServerState(std::string error) : problem_(std::move(error)) {}

  std::string server;   ///< Address of the server, as spelled in the server list.
  std::string list;     ///< Current server list. Empty if no lock has used this server yet.
  std::string next;     ///< New server list during a server list change, otherwise empty.
  bool in_use = false;  ///< Whether `list` or `next` contains this server. False after its removal.
  /// Whether all servers in the list have confirmed it. No lock is granted until they have.
  bool confirmed = false;
  std::string id;           ///< Identifies the server instance, and changes on restart.
  std::uint64_t epoch = 0;  ///< FencingToken::epoch of new tokens.
  std::chrono::milliseconds longest_lease{0};  ///< Longest lease that clients have used.

  /// Returns why the server could not be queried or its response was invalid. Empty on success.
  [[nodiscard]] const std::string& problem() const noexcept { return problem_; }

 private:
  std::string problem_;
};

/// Returns each server's view of the server list, without modifying anything.
///
/// Queries the client's servers and any other servers that they list. A failure to query a server
/// is reported in ServerState::problem() instead of being thrown. Thread-safe.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::vector<ServerState> show_servers(
    const MemcachedClient& client);

/// The progress of move_servers(), as passed to MoveOptions::progress.
struct MoveProgress {
  /// The steps of a server list change, in order.
  enum class Step {
    begin,  ///< Stores both lists on all servers.
    /// Waits for leases acquired under the old list to expire. See `left`.
    wait,
    finish  ///< Stores only the new list on all servers.
  };
  Step step = Step::begin;            ///< Current step.
  std::chrono::milliseconds left{0};  ///< Time remaining in the `wait` step, otherwise 0.
  std::string from;                   ///< Old server list.
  std::string to;                     ///< New server list.
};

/// Options for move_servers().
struct MoveOptions {
  /// The part of the server list change to perform.
  ///
  /// For a rolling update, run `begin`, reconfigure your services, and then run `finish`. In
  /// between, clients may start with either list, and keys that move to another server need twice
  /// as many memcached commands.
  enum class Part {
    all,    ///< The whole change.
    begin,  ///< Stops once all servers have both lists.
    finish  ///< Completes a change that was started with `begin`.
  };
  Part part = Part::all;  ///< The part of the change to perform (default: all of it).
  /// How long to wait for leases acquired under the old list. The default is the longest lease that
  /// any client has ever used. A shorter time is safe only if no current lease outlasts it. Values
  /// below 2 s are raised to 2 s.
  std::optional<std::chrono::milliseconds> wait = {};
  /// Servers in the old list that have failed permanently (default: none). They must stay down or
  /// empty, which the library cannot verify. Their keys are unavailable until the change completes.
  /// When you roll back a change, you may also name servers in the new list. Majority locks need
  /// three servers, so replace a failed server instead of only removing it.
  std::vector<ServerAddress> gone = {};
  /// Optional callback, invoked before each step and about once per second during the `wait` step.
  /// It must not throw.
  std::function<void(const MoveProgress&)> progress = {};
  /// Interrupts move_servers(), which then throws Cancelled. Repeat the call to resume the change.
  std::stop_token stop = {};
};

/// The result of move_servers().
enum class Moved {
  moved,   ///< The change is complete, and all clients use the new list.
  begun,   ///< Both lists are valid. See MoveOptions::Part::begin.
  already  ///< The new list was already in use.
};

/// Changes the server list of all clients without downtime, for example to add a server.
///
/// Running clients switch to the new list automatically, unless they use authentication (see
/// MemcachedClient). Clients that start after the change must be configured with the new list.
/// `client` may have either list.
///
/// The call blocks for about the longest lease that clients have used (see MoveOptions::wait), or
/// for ClientOptions::restart_window if all servers appear to have been restarted or flushed. If a
/// key moves to another server, its minimum lock time (LockOptions::at_least) is honored only until
/// its lease expires.
///
/// It is safe to interrupt the change at any time, even with `kill -9`. Repeat the call to resume
/// it. Until the last step, you can roll it back by passing the old list as `to`. See
/// `examples/guide/high-availability.md`.
/// @throws InvalidServers if `to` is malformed.
/// @throws InvalidOption if MoveOptions::wait is negative, or in best-effort mode.
/// @throws ServerError if a server is unsuitable for the change, or another change is in progress.
///   Nothing has been modified in that case.
/// @throws Unavailable if a server does not respond.
/// @throws Cancelled if a stop is requested through MoveOptions::stop.
MEMCACHEDLOCK_EXPORT Moved move_servers(const MemcachedClient& client, std::string_view to,
                                        const MoveOptions& options = {});

/// @cond
template <>
constexpr std::string_view detail::enumerator_name(MoveProgress::Step value) noexcept {
  switch (value) {
    case MoveProgress::Step::begin:
      return "begin";
    case MoveProgress::Step::wait:
      return "wait";
    case MoveProgress::Step::finish:
      return "finish";
  }
  return "unknown";
}
template <>
constexpr std::string_view detail::enumerator_name(MoveOptions::Part value) noexcept {
  switch (value) {
    case MoveOptions::Part::all:
      return "all";
    case MoveOptions::Part::begin:
      return "begin";
    case MoveOptions::Part::finish:
      return "finish";
  }
  return "unknown";
}
template <>
constexpr std::string_view detail::enumerator_name(Moved value) noexcept {
  switch (value) {
    case Moved::moved:
      return "moved";
    case Moved::begun:
      return "begun";
    case Moved::already:
      return "already";
  }
  return "unknown";
}
/// @endcond

}  // namespace memcachedlock
