// Reads and writes markers, the items in which clients record facts about a server's current cache
// generation (wire/marker.hpp).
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

/// Records that a lock was granted in this cache generation, after which holders from earlier
/// generations may no longer reclaim their locks. Sends a request only if `admission.needs_marker`
/// is set, which stops once the marker is known to exist. Returns false if the server has restarted
/// since the admission.
[[nodiscard]] bool write_granted_marker(Server& server, std::string_view key,
                                        const Admission& admission);
/// Whether `marker`, a read of the granted marker together with the server metadata, shows a grant
/// in the current cache generation.
[[nodiscard]] bool has_granted(const Snapshot& marker);
/// Returns the key of the granted marker, so that it can be read together with records.
[[nodiscard]] Key granted_key(const std::string& prefix);

/// Whether note_earlier_lease() may write the first marker for a metadata id. Only the client that
/// created the metadata may, because only it knows all the leases that the metadata inherited.
enum class WriteAs { creator, other_client };
/// Records that a lease of this length, granted before the server metadata `id` was created, may
/// still be running.
void note_earlier_lease(Server& server, std::string_view key, std::uint64_t id,
                        std::chrono::milliseconds lease, WriteAs role);
/// Returns the longest lease recorded by note_earlier_lease(), or nullopt if the creator of the
/// metadata wrote no marker.
[[nodiscard]] std::optional<std::chrono::milliseconds> earlier_lease(Server& server,
                                                                     std::string_view key,
                                                                     std::uint64_t id);

/// Records that the server metadata with the CAS id `cas` was unconfirmed at `time`, unless a time
/// is already recorded for that CAS id.
void note_unconfirmed(Server& server, std::string_view key, std::uint64_t cas, std::int64_t time);
/// Returns what note_unconfirmed() last recorded on this server.
[[nodiscard]] std::optional<MarkerValue> last_unconfirmed(Server& server, std::string_view key);

}  // namespace memcachedlock::detail
