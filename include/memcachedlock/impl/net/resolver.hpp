// Looks host names up within a time limit, and remembers the answers for times when DNS fails.
#pragma once

#include <chrono>
#include <string>
#include <vector>

namespace memcachedlock::detail {

/// Where a host name leads.
struct Resolved {
  std::vector<std::string> addresses;  ///< numeric, in the same order for all callers; never empty
  std::string canonical_name = {};     ///< the name at the end of its aliases; may be empty
  bool is_current = true;              ///< false: this is an earlier answer
};

/// Waits for a new answer. The system's resolver has no time limit, so it runs in a thread of its
/// own, one for all callers that need the same name. A numeric address needs no thread. Throws
/// Failure.
Resolved resolve(const std::string& host, std::chrono::milliseconds limit);

/// resolve() for a name that has never been resolved in this process, or in its parent. Otherwise
/// returns the last answer, unless DNS gives a new one within a few milliseconds. A later answer
/// counts for the next call.
Resolved resolve_cached(const std::string& host, std::chrono::milliseconds limit);

/// Whether the host is a name that may lead to another server later.
bool is_hostname(const std::string& host);

}  // namespace memcachedlock::detail
