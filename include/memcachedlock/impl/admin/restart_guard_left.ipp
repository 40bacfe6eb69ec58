#include "memcachedlock/detail/restart_guard_left.hpp"

#include "../cluster/cluster.hpp"
#include "../platform/process.hpp"
#include "../server/metadata_store.hpp"
#include "memcachedlock/client.hpp"

namespace memcachedlock::detail {

/// Shows a new RestartTracker what a client that starts now would find or create.
RestartGuardLeft read_restart_guard_left(const MemcachedClient& client,
                                         const ServerAddress& address) {
  if (client.options().best_effort) return {};
  Server& server = Cluster::of(client).server_at(address);
  const Snapshot snapshot = read_metadata(server, {});
  const ClockReading reading = server.sender().execute(
      {}, [&](Connection& connection) { return server.clock_reader().read_and_check(connection); });

  RestartTracker tracker(client.options().restart_window);
  tracker.note_reading(reading);
  const bool is_in_use = is_confirmed(snapshot.metadata) &&
                         !predates_last_flush(metadata_in(snapshot)->id,
                                              server.restart_tracker().state().flush_count());
  const ServerMetadata metadata =
      is_in_use ? *metadata_in(snapshot)
                : tracker.state().make_metadata(/*longest_known_lease=*/{}, reading, reading.time,
                                                /*highest_peer_epoch=*/0, random_bits);
  const auto last_flush = tracker.state().needs_last_flush_time(metadata)
                              ? server.sender().execute({}, &Connection::read_last_flush)
                              : std::nullopt;
  (void)tracker.observe({.metadata = metadata, .incarnation = reading.incarnation()}, Clock::now(),
                        last_flush);

  const auto for_new_clients = tracker.guard_left(RestartGuard::known, {});
  return {for_new_clients, is_in_use ? tracker.guard_left(RestartGuard::strict, metadata.max_lease)
                                     : for_new_clients};
}

}  // namespace memcachedlock::detail
