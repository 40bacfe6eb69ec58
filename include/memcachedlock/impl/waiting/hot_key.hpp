// Batches the writes to the record of a hot key, which here means a key with many concurrent
// holders.
//
// Such a record is long and changes constantly. If each thread read it separately, the cost of a
// hold would grow with the number of holders, and no `cas` could succeed in compacting the log. The
// threads of a client therefore combine their log operations and keep only one request in flight.
// The sending thread parses the response for all of them and compacts the log before the next
// request.
//
// A key counts as hot for one second after the process has seen 8 holders. Across processes, a
// waiter that last saw a very long log pauses for a random time before it joins, which also leaves
// a gap for compaction.
#pragma once

#include <chrono>
#include <optional>
#include <span>

#include "../server/server.hpp"

namespace memcachedlock::detail {

/// Like Server::write_and_read(), but a write that appends log operations to a hot key is batched
/// with those of other threads.
Snapshot write_record(Server& server, const Server::Write& write, bool expects_many_holders);

/// Sets Item::parsed in the responses for hot keys. Each key's log is parsed only once, and its
/// responses share the result.
void parse_hot_key_logs(std::span<const Server::Write> writes, std::span<Snapshot> found);

/// Returns whether parse_hot_key_logs() has parsed the item and its log needs compaction.
[[nodiscard]] bool should_compact(const std::optional<Item>& item);

/// Compacts the item's log and extends its expiry. Returns whether the log is now short. Never
/// throws Error, because the caller's own writes have already completed and must not appear to have
/// failed.
bool compact_log(Server& server, const Key& key, const Item& item, std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
