// Batches the writes to a hot key, which here means a key with many concurrent holders.
//
// A lock's value in memcached (its record) is a log to which clients append their changes.
// Compaction replaces the log with the current state by means of a `cas`. The log of a hot key is
// long and changes constantly. If each thread read it separately, the cost of locking would grow
// with the number of holders, and no `cas` would succeed. The threads of a client therefore combine
// their appends and keep only one request in flight. The sending thread parses the response for all
// of them and compacts the log before the next request.
//
// A key counts as hot for one second after the process has seen 8 holders. A waiter that last saw a
// very long log also pauses for a random time before it appends, so that another process's
// compacting `cas` has a chance to succeed.
#pragma once

#include <chrono>
#include <optional>
#include <span>

#include "../server/server.hpp"

namespace memcachedlock::detail {

/// Like RecordStore::write_and_read(), but a request for a key with many concurrent holders is
/// batched with those of other threads.
Snapshot write_record(Server& server, const RecordWrite& write, bool expects_many_holders);

/// Parses the records of hot keys in `found`, the responses to `writes`, and stores the result in
/// Item::parsed. Each key's record is parsed only once, and all responses for that key share the
/// result.
void parse_hot_key_logs(std::span<const RecordWrite> writes, std::span<Snapshot> found);

/// Returns whether parse_hot_key_logs() has parsed the item and its log needs compaction.
[[nodiscard]] bool should_compact(const std::optional<Item>& item);

/// Replaces the item's log of appended changes with the current state, and extends the item's TTL.
/// Returns whether the log is now short. Never throws Error, because the caller's own writes have
/// already completed and must not appear to have failed.
bool compact_log(Server& server, const Key& key, const Item& item, std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
