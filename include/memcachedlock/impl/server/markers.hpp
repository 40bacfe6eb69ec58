// Reads and writes markers (wire/marker.hpp). A marker is a small memcached item in which clients
// record what has happened on a server since its last restart or flush. The server metadata is the
// item that stores the server list, and it gets a new id after each restart or flush.
//
// The functions that send requests throw Unavailable or ServerError, and use `key` only in those
// errors.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

#include "../wire/marker.hpp"
#include "server.hpp"

namespace memcachedlock::detail {

/// Records on the server that a lock was granted since its last restart or flush. From then on,
/// holders whose locks were erased may no longer reclaim them. `admission` is the RestartTracker's
/// decision that allowed the lock, and a request is sent only if its `needs_granted_marker` is set.
/// Returns false if the server has restarted since that decision.
[[nodiscard]] bool write_granted_marker(Server& server, std::string_view key,
                                        const Admission& admission);
/// Whether a lock was granted since the server's last restart or flush. `marker` is the result of
/// reading the item that write_granted_marker() writes, together with the server metadata.
[[nodiscard]] bool marker_shows_grant(const Snapshot& marker);
/// Returns the key of the item that write_granted_marker() writes, so that it can be read in the
/// same request as locks.
[[nodiscard]] Key granted_marker_key(const std::string& prefix);

/// Tells write_earlier_lease_marker() whether the caller created the server metadata after the
/// restart or flush. Only that client may create the marker, because the marker must include the
/// leases from before the restart that went into the new metadata, and no other client knows them.
/// Other clients may only increase the lease in an existing marker.
enum class MarkerWriterRole { creator, other_client };
/// Records that a lease of this length, granted before the server metadata `metadata_id` was
/// created, may still be running.
void write_earlier_lease_marker(Server& server, std::string_view key, std::uint64_t metadata_id,
                                std::chrono::milliseconds lease, MarkerWriterRole role);
/// Returns the longest lease recorded by write_earlier_lease_marker(), or nullopt if the creator of
/// the metadata wrote no marker.
[[nodiscard]] std::optional<std::chrono::milliseconds> read_earlier_lease_marker(
    Server& server, std::string_view key, std::uint64_t metadata_id);

/// Records that the server metadata with the CAS id `cas` was still unconfirmed at `time` on the
/// server's clock. No locks are granted while the metadata is unconfirmed. If a time is already
/// recorded for that CAS id, it is kept.
void write_unconfirmed_marker(Server& server, std::string_view key, std::uint64_t cas,
                              std::int64_t time);
/// Returns the metadata's CAS id (`metadata_id_or_cas`) and the time (`number`) that
/// write_unconfirmed_marker() last recorded on this server.
[[nodiscard]] std::optional<MarkerValue> read_unconfirmed_marker(Server& server,
                                                                 std::string_view key);

}  // namespace memcachedlock::detail
