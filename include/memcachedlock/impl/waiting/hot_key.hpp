// Writes to the record of a key that has many holders.
//
// Such a record is long, and changes all the time. If each thread read it for itself, the cost of a
// hold would grow with the holders, and no `cas` could shorten the log. So the threads of a client
// append their words in one request at a time. Its sender parses the answer for all of them, and
// shortens the log before the next request.
//
// A key is crowded for a second after the process has seen 8 holders. Between processes, a waiter
// that last saw a very long log pauses for a random time before it joins, which leaves a gap too.
#pragma once

#include <chrono>
#include <optional>
#include <span>

#include "../server/server.hpp"

namespace memcachedlock::detail {

/// Server::write_and_read(), together with the other threads of a crowd if it appends words.
Snapshot write_record(Server& server, const Server::Write& write, bool expects_many_holders);

/// Sets Item::parsed in the answers to `all`, once for each crowded key.
void parse_hot_key_logs(std::span<const Server::Write> all, std::span<Snapshot> found);

/// Whether the item has been parsed for a crowd, and its log is long.
[[nodiscard]] bool should_compact(const std::optional<Item>& item);

/// Rewrites such a log, and puts its expiry off. Returns whether the log is short now. Throws no
/// Error, because the writes before were answered.
bool compact_log(Server& server, const Key& key, const Item& item, std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
