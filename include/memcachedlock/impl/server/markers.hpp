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
/// holders whose locks were erased may no longer restore them. Sends a request only if
/// `admission.needs_marker` is set. Returns false if the server has restarted since `admission` was
/// decided.
[[nodiscard]] bool write_granted_marker(Server& server, std::string_view key,
                                        const Admission& admission);
/// Whether a lock was granted since the server's last restart or flush. `marker` is the result of
/// reading the item that write_granted_marker() writes, together with the server metadata.
[[nodiscard]] bool has_granted(const Snapshot& marker);
/// Returns the key of the item that write_granted_marker() writes, so that it can be read in the
/// same request as locks.
[[nodiscard]] Key granted_marker_key(const std::string& prefix);

/// Tells note_earlier_lease() whether the caller created the server metadata. Only the creator
/// knows all leases from before the restart or flush that went into the metadata, so only it may
/// create the marker. Other clients may only raise the marker's value.
enum class MarkerWriter { creator, other_client };
/// Records that a lease of this length, granted before the server metadata `id` was created, may
/// still be running.
void note_earlier_lease(Server& server, std::string_view key, std::uint64_t id,
                        std::chrono::milliseconds lease, MarkerWriter role);
/// Returns the longest lease recorded by note_earlier_lease(), or nullopt if the creator of the
/// metadata wrote no marker.
[[nodiscard]] std::optional<std::chrono::milliseconds> earlier_lease(Server& server,
                                                                     std::string_view key,
                                                                     std::uint64_t id);

/// Records that the server metadata with the CAS id `cas` was unconfirmed (so the server granted no
/// locks) at `time`. Keeps an earlier time that is already recorded for that CAS id.
void note_unconfirmed(Server& server, std::string_view key, std::uint64_t cas, std::int64_t time);
/// Returns what note_unconfirmed() last recorded on this server.
[[nodiscard]] std::optional<MarkerValue> last_unconfirmed(Server& server, std::string_view key);

}  // namespace memcachedlock::detail
