#include "markers.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

std::optional<MarkerValue> parse_marker(const Snapshot& found) {
  return found.lock ? MarkerValue::parse(found.lock->value) : std::nullopt;
}

/// Writes a marker and reads it back. `write.key` is the marker's name without the prefix. The
/// write is skipped unless the connection leads to the run of memcached that `incarnation`
/// identifies, so it never reaches a server that has restarted since.
Snapshot write_and_read_marker(Server& server, Connection::Write write, std::string_view key,
                               std::uint64_t incarnation = 0) {
  const std::string item = server.options().prefix + std::string(write.key);
  write.key = item;
  return server.execute(key, [&](Connection& connection) {
    server.clock_reader().read_if_new_connection(connection);
    return connection.write_and_read(
        incarnation == connection.incarnation() ? write : Connection::Write{.key = item});
  });
}

/// Updates a marker in a compare-and-swap loop. `compute_new_value` maps the current value to the
/// new one, or to nullopt if no write is needed.
template <class ComputeNewValue>
void update_marker(Server& server, std::string_view key, std::string_view name,
                   const ComputeNewValue& compute_new_value) {
  // Each failed attempt means that another client has written the marker.
  constexpr int max_tries = 16;
  Snapshot found = write_and_read_marker(server, {.key = name}, key);
  for (int tries = 0; tries < max_tries; ++tries) {
    const std::optional<MarkerValue> next = compute_new_value(parse_marker(found));
    if (!next) return;
    found =
        write_and_read_marker(server,
                              {.key = name,
                               .command = found.lock ? Server::Command::cas : Server::Command::add,
                               .value = next->encode(),
                               .cas = found.lock ? found.lock->cas : Cas{}},
                              key, found.incarnation);
    // Stop on success, or if the marker is missing because a full server did not store it.
    if (found.matches_sent_value || !found.lock) return;
  }
}

}  // namespace

bool write_granted_marker(Server& server, std::string_view key, const Admission& admission) {
  if (!admission.needs_marker) return true;

  const CacheGeneration& cache_generation = admission.cache_generation;
  const std::string marker_entry = granted_marker_text(cache_generation.metadata_id);
  const Connection::Write write{.key = granted_marker_name,
                                .command = Server::Command::append_or_add,
                                .log_ops = marker_entry,
                                .value = marker_entry};
  if (write_and_read_marker(server, write, key, cache_generation.incarnation).incarnation !=
      cache_generation.incarnation)
    return false;
  server.restart_tracker().note_grant(cache_generation.metadata_id);
  return true;
}

bool has_granted(const Snapshot& marker) {
  return marker.lock &&
         granted_marker_matches(marker.lock->value, CacheGeneration::of(marker).metadata_id);
}

Key granted_marker_key(const std::string& prefix) {
  return Key::from_item(prefix, prefix + std::string(granted_marker_name)).value();
}

void note_earlier_lease(Server& server, std::string_view key, std::uint64_t id, milliseconds lease,
                        MarkerWriterRole role) {
  const MarkerValue new_value{id, static_cast<std::uint64_t>(lease.count())};
  update_marker(server, key, earlier_marker_name, [&](const std::optional<MarkerValue>& found) {
    const bool needs_write = found && found->subject == id ? found->number < new_value.number
                                                           : role == MarkerWriterRole::creator;
    return needs_write ? std::optional(new_value) : std::nullopt;
  });
}

std::optional<milliseconds> earlier_lease(Server& server, std::string_view key, std::uint64_t id) {
  const auto marker =
      parse_marker(write_and_read_marker(server, {.key = earlier_marker_name}, key));
  if (!marker || marker->subject != id) return std::nullopt;
  return milliseconds(marker->number);
}

void write_unconfirmed_marker(Server& server, std::string_view key, std::uint64_t cas,
                              std::int64_t time) {
  const MarkerValue new_value{cas, static_cast<std::uint64_t>(time)};
  update_marker(server, key, unconfirmed_marker_name, [&](const std::optional<MarkerValue>& found) {
    return found && found->subject == cas ? std::nullopt : std::optional(new_value);
  });
}

std::optional<MarkerValue> read_unconfirmed_marker(Server& server, std::string_view key) {
  return parse_marker(write_and_read_marker(server, {.key = unconfirmed_marker_name}, key));
}

}  // namespace memcachedlock::detail
