#include "markers.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

std::optional<MarkerValue> parse_marker(const Snapshot& snapshot) {
  return snapshot.lock ? MarkerValue::parse(snapshot.lock->value) : std::nullopt;
}

/// Writes a marker and reads it back. `write.key` is the marker's name without the prefix. If the
/// connection leads to another run of memcached than `incarnation`, the marker is only read, so
/// that a write never reaches a server that has restarted in the meantime. The default of 0 always
/// only reads.
Snapshot write_and_read_marker(Server& server, Connection::Write write, std::string_view key,
                               std::uint64_t incarnation = 0) {
  const std::string item_key = server.options().prefix + std::string(write.key);
  write.key = item_key;
  return server.sender().execute(key, [&](Connection& connection) {
    server.clock_reader().read_if_unchecked(connection);
    return connection.write_and_read(
        incarnation == connection.incarnation() ? write : Connection::Write{.key = item_key});
  });
}

/// Updates a marker in a compare-and-swap loop. `compute_new_value` maps the current value to the
/// new one, or to nullopt if no write is needed.
template <class ComputeNewValue>
void update_marker(Server& server, std::string_view key, std::string_view name,
                   const ComputeNewValue& compute_new_value) {
  // Each failed attempt means that another client has written the marker.
  constexpr int max_marker_tries = 16;
  Snapshot snapshot = write_and_read_marker(server, {.key = name}, key);
  for (int tries = 0; tries < max_marker_tries; ++tries) {
    const std::optional<MarkerValue> new_value = compute_new_value(parse_marker(snapshot));
    if (!new_value) return;
    snapshot = write_and_read_marker(server,
                                     {.key = name,
                                      .command = snapshot.lock ? Command::cas : Command::add,
                                      .value = new_value->encode(),
                                      .cas = snapshot.lock ? snapshot.lock->cas : Cas{}},
                                     key, snapshot.incarnation);
    // Stop on success, or if the marker is missing because a full server did not store it.
    if (snapshot.matches_sent_value || !snapshot.lock) return;
  }
}

}  // namespace

bool write_granted_marker(Server& server, std::string_view key, const Admission& admission) {
  if (!admission.needs_granted_marker) return true;

  const CacheGeneration& cache_generation = admission.cache_generation;
  const std::string marker_text = granted_marker_text(cache_generation.metadata_id);
  const Connection::Write write{.key = granted_marker_name,
                                .command = Command::append_or_add,
                                .log_ops = marker_text,
                                .value = marker_text};
  if (write_and_read_marker(server, write, key, cache_generation.incarnation).incarnation !=
      cache_generation.incarnation)
    return false;
  server.restart_tracker().note_grant(cache_generation.metadata_id);
  return true;
}

bool marker_shows_grant(const Snapshot& marker) {
  return marker.lock &&
         granted_marker_matches(marker.lock->value, CacheGeneration::of(marker).metadata_id);
}

Key granted_marker_key(const std::string& prefix) {
  return key_from_item(prefix, prefix + std::string(granted_marker_name)).value();
}

void write_earlier_lease_marker(Server& server, std::string_view key, std::uint64_t metadata_id,
                                milliseconds lease, MarkerWriterRole role) {
  const MarkerValue new_value{metadata_id, static_cast<std::uint64_t>(lease.count())};
  update_marker(server, key, earlier_lease_marker_name,
                [&](const std::optional<MarkerValue>& old_value) {
                  const bool needs_write = old_value && old_value->metadata_id_or_cas == metadata_id
                                               ? old_value->number < new_value.number
                                               : role == MarkerWriterRole::creator;
                  return needs_write ? std::optional(new_value) : std::nullopt;
                });
}

std::optional<milliseconds> read_earlier_lease_marker(Server& server, std::string_view key,
                                                      std::uint64_t metadata_id) {
  const auto marker =
      parse_marker(write_and_read_marker(server, {.key = earlier_lease_marker_name}, key));
  if (!marker || marker->metadata_id_or_cas != metadata_id) return std::nullopt;
  return milliseconds(marker->number);
}

void write_unconfirmed_marker(Server& server, std::string_view key, std::uint64_t cas,
                              std::int64_t time) {
  const MarkerValue new_value{cas, static_cast<std::uint64_t>(time)};
  update_marker(
      server, key, unconfirmed_marker_name, [&](const std::optional<MarkerValue>& old_value) {
        return old_value && old_value->metadata_id_or_cas == cas ? std::nullopt
                                                                 : std::optional(new_value);
      });
}

std::optional<MarkerValue> read_unconfirmed_marker(Server& server, std::string_view key) {
  return parse_marker(write_and_read_marker(server, {.key = unconfirmed_marker_name}, key));
}

}  // namespace memcachedlock::detail
