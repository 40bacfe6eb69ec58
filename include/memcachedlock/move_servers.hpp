// move_servers: changes the server list while clients use it.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <stop_token>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/client.hpp"

namespace memcachedlock {

/// What one server knows about the server list: see show_servers().
struct ServerState {
  std::string server;   ///< Address of the server as the server lists have it.
  std::string trouble;  ///< The same as problem().
  std::string list;     ///< Server list that clients use. Empty if no lock was used here yet.
  std::string next;     ///< New server list while the list changes. Empty otherwise.
  bool in_use = false;  ///< Whether one of the lists has this server. False after it was removed.
  /// Whether all servers of the list have agreed to it. Before that no lock is granted.
  bool confirmed = false;
  std::string id;           ///< Identifies the server's memory: it changes with a restart.
  std::uint64_t epoch = 0;  ///< FencingToken::epoch of new tokens.
  std::chrono::milliseconds longest_lease{0};  ///< Longest lease that clients use.

  /// Why the server can't be asked or understood. Empty if there is no problem.
  [[nodiscard]] const std::string& problem() const noexcept { return trouble; }
};

/// Returns what each server knows about the server list, without changing anything.
///
/// It asks the client's servers, and the ones that these name. Problems of a server are reported in
/// ServerState::problem() and not thrown. Thread safe.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::vector<ServerState> show_servers(
    const MemcachedClient& client);

/// The progress of move_servers(): see MoveOptions::progress.
struct MoveProgress {
  /// The steps of a move, in their order.
  enum class Step {
    begin,  ///< All servers receive both lists.
    /// Waits until the leases that began under the old list have ended: see `left`.
    wait,
    finish  ///< All servers receive the new list alone.
  };
  Step step = Step::begin;            ///< Current step.
  std::chrono::milliseconds left{0};  ///< Time that remains of the step `wait`, else 0.
  std::string from;                   ///< Old server list.
  std::string to;                     ///< New server list.
};

/// Options of move_servers().
struct MoveOptions {
  /// Which part of the move is made.
  ///
  /// Use `begin` and `finish` if services are restarted one by one, as in a rolling update. Between
  /// the two, clients may start with either list. Keys whose home server changes cost twice the
  /// requests for that time.
  enum class Part {
    all,    ///< The whole move.
    begin,  ///< Only until all servers have both lists.
    finish  ///< The rest, after `begin`.
  };
  Part part = Part::all;  ///< Which part of the move is made.
  /// Time to wait for leases of the old list. By default it is the longest lease that clients have
  /// used, even long ago. A shorter time is safe only if no lease runs longer. Less than 2 s counts
  /// as 2 s.
  std::optional<std::chrono::milliseconds> wait = {};
  /// Servers of the old list that have failed for good. They must stay switched off or empty; the
  /// library can't check that. Their keys are unavailable until the move has ended. When a move is
  /// undone, servers of the new list may be named, too.
  std::vector<ServerAddress> gone = {};
  /// Called before each step, and about once a second during the step `wait`. Must not throw.
  std::function<void(const MoveProgress&)> progress = {};
  /// Stops the move, which then throws Cancelled. The same call continues it later.
  std::stop_token stop = {};
};

/// The result of move_servers().
enum class Moved {
  moved,   ///< All clients use the new list.
  begun,   ///< Both lists are valid: see MoveOptions::Part::begin.
  already  ///< The new list was in use before.
};

/// Changes the server list of all clients while they work, for example to add a server.
///
/// Running clients follow by themselves, without a pause, unless they have a login (see
/// MemcachedClient). Afterwards give the new list to all clients that start. `client` may have the
/// old list or the new one.
///
/// The call takes about as long as the longest lease that clients use: see MoveOptions::wait. If
/// all servers seem to have lost their memory, it takes ClientOptions::restart_window. A key that
/// changes its home server loses what is left of its LockOptions::at_least.
///
/// The move can be stopped at any time, even by `kill -9`. Locks stay safe, and the same call
/// continues it. Until its last step, a call with the old list as `to` undoes it.
/// @throws InvalidServers if `to` is malformed.
/// @throws InvalidOption if MoveOptions::wait is negative.
/// @throws ServerError if a server is not fit for it, or another move has begun. Nothing was
///   changed.
/// @throws Unavailable if a server does not answer.
/// @throws Cancelled if MoveOptions::stop was requested.
MEMCACHEDLOCK_EXPORT Moved move_servers(const MemcachedClient& client, std::string_view to,
                                        const MoveOptions& options = {});

}  // namespace memcachedlock
