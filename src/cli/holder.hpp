// Finds the locks of one process, for `list --holder` and `break --holder`.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "cli/listing.hpp"

namespace memcachedlock::cli {

/// A process, as the tool prints it in the column HOLDER.
struct Holder {
  /// Parses HOST:PID, or the HOST:PID:THREAD of a warning, which names the same process. Throws
  /// UsageError.
  static Holder parse(const std::string& text);

  [[nodiscard]] std::string to_string() const { return host + ':' + std::to_string(pid); }
  [[nodiscard]] bool is(const Participant& participant) const {
    return participant.pid == pid && participant.host == host;
  }

  std::string host;
  int pid = 0;
};

/// Like list_all_servers(), but returns only the locks that `holder` holds or reserves, sorted by
/// key.
Listing list_locks_of(const Holder& holder, const MemcachedClient& client, const std::string& scope,
                      milliseconds time_limit);

/// Reorders the holders of each lock for a table, which names only the first one.
std::vector<LockStatus> with_holder_first(const Holder& holder, std::vector<LockStatus> locks);

using LocksByProcess = std::map<std::string, std::vector<LockStatus>>;

/// Groups the holder's locks by the random ID of their process. A restarted container has the host
/// name and process ID of its predecessor, so there can be several groups. In each lock, the
/// group's process is the first holder.
LocksByProcess group_by_process(const Holder& holder, const std::vector<LockStatus>& locks);

/// Says that the holder has no locks, or none on the servers that were listed.
void warn_of_no_locks(const Holder& holder, const std::string& scope, const Listing& listing);

}  // namespace memcachedlock::cli
