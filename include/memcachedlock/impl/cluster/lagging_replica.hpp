// Decides which server of a majority lock, if any, is avoided because it lags far behind the other
// two. Clients may avoid different servers, because each still acquires its replicas in rank order,
// and skipping a server never affects mutual exclusion (PROTOCOL.md, "Rules of majorities").
#pragma once

#include <algorithm>
#include <array>
#include <optional>

#include "routing.hpp"

namespace memcachedlock::detail {

/// What a client has observed of one server.
struct ServerLag {
  /// The typical round-trip time or, if it is longer, the time for which the server has been
  /// silent.
  Clock::duration delay{};
  /// Whether the server stalled within the last few seconds. It may stall again, or still store
  /// entries whose removal has failed.
  bool has_stalled = false;
  /// Whether the typical round-trip time is known.
  bool is_measured = true;
};

/// Returns the rank of a server that is much slower than both others or, failing that, of the only
/// server that has stalled. A delay in the client affects all servers alike, and so selects none.
[[nodiscard]] constexpr std::optional<std::size_t> choose_lagging_rank(
    const std::array<ServerLag, max_replicas>& lags) {
  // Servers that were never measured would look infinitely fast next to the first one.
  if (std::ranges::count(lags, true, &ServerLag::is_measured) < 2) return std::nullopt;

  // Clients that use different servers lose FIFO order, so ordinary jitter must not count.
  constexpr std::chrono::milliseconds tolerance{10};
  std::optional<std::size_t> stalled_rank;
  for (std::size_t rank = 0; rank < max_replicas; ++rank) {
    const ServerLag& next = lags[(rank + 1) % max_replicas];
    const ServerLag& last = lags[(rank + 2) % max_replicas];
    if (lags[rank].delay > 2 * std::max(next.delay, last.delay) + tolerance) return rank;
    if (lags[rank].has_stalled && !next.has_stalled && !last.has_stalled) stalled_rank = rank;
  }
  return stalled_rank;
}

/// Applies choose_lagging_rank() to the servers of a majority lock, without sending a request.
[[nodiscard]] inline std::optional<std::size_t> lagging_rank(const ReplicaServers& servers) {
  std::array<ServerLag, max_replicas> lags;
  for (std::size_t rank = 0; rank < max_replicas; ++rank) {
    const RoundTripTimes& times = servers[rank]->round_trips();
    lags[rank] = {std::max(times.typical(), times.unresponsive_for()), times.has_stalled_recently(),
                  times.is_measured()};
  }
  return choose_lagging_rank(lags);
}

}  // namespace memcachedlock::detail
