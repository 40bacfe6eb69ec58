// What clients note at a server about its present epoch (wire/marker.hpp).
//
// All functions throw Unavailable and ServerError, which name `key`.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

#include "../wire/marker.hpp"
#include "server.hpp"

namespace memcachedlock::detail {

/// Notes that a lock was granted in this epoch, so that no holder from before comes back any more.
/// Makes a request only once in each epoch. Returns false if the server has restarted by now.
[[nodiscard]] bool write_granted_marker(Server& server, std::string_view key,
                                        const Admission& admission);
/// Whether a read of that memo, together with the server's item, shows such a grant.
[[nodiscard]] bool has_granted(const Snapshot& marker);
/// Returns the name of that memo, so that it can be read together with records.
[[nodiscard]] Key granted_key(const std::string& prefix);

/// Whether note_earlier_lease() may write the first memo for an item. Only the maker of the item
/// knows all that it has inherited.
enum class WriteAs { creator, other_client };
/// Notes that a lease of this length may still run from before the server's item `id` was made.
void note_earlier_lease(Server& server, std::string_view key, std::uint64_t id,
                        std::chrono::milliseconds lease, WriteAs role);
/// Returns the longest of these leases. Nothing if the maker of the item has written no memo.
[[nodiscard]] std::optional<std::chrono::milliseconds> earlier_lease(Server& server,
                                                                     std::string_view key,
                                                                     std::uint64_t id);

/// Notes that the server's item with the CAS id `cas` is unconfirmed at `time`, unless an earlier
/// time is noted for it.
void note_unconfirmed(Server& server, std::string_view key, std::uint64_t cas, std::int64_t time);
/// Returns the last such memo.
[[nodiscard]] std::optional<MarkerValue> last_unconfirmed(Server& server, std::string_view key);

}  // namespace memcachedlock::detail
