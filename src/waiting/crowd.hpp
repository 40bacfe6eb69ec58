// Writes to the record of a key that has many holders.
//
// Such a record is long, and changes all the time. If each thread read it for itself, the cost of a
// hold would grow with the holders, and no `cas` could shorten the log. So the threads of a client
// append their words in one request at a time. Its sender parses the answer for all of them, and
// shortens the log before the next request.
#pragma once

#include <chrono>
#include <span>
#include <vector>

#include "../server/server.hpp"
#include "key_stats.hpp"

namespace memcachedlock::detail {

/// Server::write_and_read(), together with other threads if the key is crowded.
Snapshot write_record(Server& server, const Server::Write& write, const KeyStats& stats);

/// Server::write_and_read_all(). Parses the record of each crowded key once, and shortens it if it
/// is long. The snapshots show it as it was before.
std::vector<Snapshot> write_records(Server& server, std::span<const Server::Write> all,
                                    std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
